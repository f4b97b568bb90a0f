// Logs with the configuration of zap that the argument names.
package main

import (
	"fmt"
	"os"
	"time"

	"go.uber.org/zap"
)

func announce(event string) {
	written, _ := os.Stat("log")
	events, _ := os.OpenFile("events", os.O_APPEND|os.O_WRONLY, 0)
	defer events.Close()
	fmt.Fprintln(events, time.Now().UnixMilli(), written.Size(), event)
}

func main() {
	logger := zap.Must(zap.NewProduction())
	if os.Args[1] == "development" {
		logger = zap.Must(zap.NewDevelopment())
	}
	announce("info timed")
	logger.Info("push ERROR count 0")
	announce("warn timed traced")
	logger.Warn("the stock is low", zap.String("trace_id", os.Getenv("TRACE_ID")))
	announce("error timed")
	logger.Error("the payment failed", zap.Error(os.ErrNotExist))
	announce("info timed")
	logger.Info("order 19 was placed")
}
