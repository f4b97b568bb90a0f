// This program computes, allocates, and waits for a lock and a channel, so that each of Go's profiles has samples.
package main

import (
	"net/http"
	_ "net/http/pprof"
	"os"
	"runtime"
	"sync"
	"time"
)

var kept [64][]byte

func work(lock *sync.Mutex) {
	for n := 0; ; n++ {
		lock.Lock()
		kept[n%len(kept)] = make([]byte, 64<<10)
		for until := time.Now().Add(time.Millisecond); time.Now().Before(until); {
		}
		lock.Unlock()
		time.Sleep(time.Millisecond)
	}
}

func main() {
	runtime.SetMutexProfileFraction(1)
	runtime.SetBlockProfileRate(1)
	lock := new(sync.Mutex)
	for range 3 {
		go work(lock)
	}
	panic(http.ListenAndServe(os.Args[1], nil))
}
