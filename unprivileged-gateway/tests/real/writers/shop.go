// Logs in the style that the argument names, and then panics.
package main

import (
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"
)

func announce(event string) {
	written, _ := os.Stat("log")
	events, _ := os.OpenFile("events", os.O_APPEND|os.O_WRONLY, 0)
	defer events.Close()
	fmt.Fprintln(events, time.Now().UnixMilli(), written.Size(), event)
}

type order struct{ total int }

//go:noinline
func charge(placed *order) int { return placed.total }

func main() {
	logger := slog.Default()
	switch os.Args[1] {
	case "text":
		logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	case "json":
		logger = slog.New(slog.NewJSONHandler(os.Stderr, nil))
	default:
		announce("none timed")
		log.Print("the shop is open")
	}
	traced := logger.With("trace_id", os.Getenv("TRACE_ID"), "span_id", os.Getenv("SPAN_ID"))
	announce("info timed")
	logger.Info("order 17 was placed without an error")
	announce("warn timed traced")
	traced.Warn("the stock is low", slog.Group("stock", "level", 2))
	announce("error timed traced")
	traced.Error("the payment failed", "error", fmt.Errorf("cannot charge order 18:\n%w", os.ErrNotExist))
	announce("info timed")
	logger.Info("order 19 was placed")
	announce("crash")
	go charge(nil)
	time.Sleep(time.Minute)
}
