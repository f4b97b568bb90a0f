// A scrape target that uses client_golang, with native histograms over protobuf, exemplars and every classic type.
// Each scraper, identified by its user agent, has its own registry that advances one step per scrape, so that all
// scrapers see the same sequence of values. It prints its port.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"
)

type app struct {
	step     int
	handler  http.Handler
	requests *prometheus.CounterVec
	both     prometheus.Histogram
	native   prometheus.Histogram
	classic  prometheus.Histogram
	summary  prometheus.Summary
	pool     prometheus.Gauge
}

func newApp() *app {
	a := &app{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "go_app_requests_total", Help: "Requests, by code."}, []string{"code"}),
		both: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "go_app_both_seconds", Help: "Classic and native buckets.", Buckets: []float64{0.1, 1, 10},
			NativeHistogramBucketFactor: 1.1, NativeHistogramZeroThreshold: 1e-6,
		}),
		native: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "go_app_native_bytes", Help: "Native buckets only, negative observations among them.", NativeHistogramBucketFactor: 2,
		}),
		classic: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "go_app_classic_seconds", Help: "Classic only.", Buckets: []float64{1, 2.5, 1e6}}),
		summary: prometheus.NewSummary(prometheus.SummaryOpts{Name: "go_app_summary_seconds", Help: "Quantiles.", Objectives: map[float64]float64{0.5: 0.05, 1: 0}}),
		pool:    prometheus.NewGauge(prometheus.GaugeOpts{Name: "go_app_pool", Help: "A gauge."}),
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(a.requests, a.both, a.native, a.classic, a.summary, a.pool)
	gather := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := registry.Gather()
		return append(families, byHand(a.step)...), err
	})
	a.handler = promhttp.HandlerFor(gather, promhttp.HandlerOpts{EnableOpenMetrics: true})
	return a
}

// byHand builds the types that the library cannot produce: float histograms and a gauge histogram.
func byHand(step int) []*dto.MetricFamily {
	n := float64(step)
	histogram := func(name string, kind dto.MetricType) *dto.MetricFamily {
		return &dto.MetricFamily{Name: proto.String(name), Help: proto.String("Made by hand."), Type: kind.Enum(), Metric: []*dto.Metric{{
			Histogram: &dto.Histogram{
				SampleCountFloat: proto.Float64(2*n + 1.5), SampleSum: proto.Float64(n * 3.25), Schema: proto.Int32(0),
				ZeroThreshold: proto.Float64(0.001), ZeroCountFloat: proto.Float64(0.5),
				PositiveSpan:  []*dto.BucketSpan{{Offset: proto.Int32(1), Length: proto.Uint32(1)}, {Offset: proto.Int32(2), Length: proto.Uint32(1)}},
				PositiveCount: []float64{n + 0.25, n + 0.75},
			},
		}}}
	}
	return []*dto.MetricFamily{
		histogram("go_app_weighted_seconds", dto.MetricType_HISTOGRAM),
		histogram("go_app_weighted_now", dto.MetricType_GAUGE_HISTOGRAM),
	}
}

func (a *app) move() {
	a.step++
	n := float64(a.step)
	trace := prometheus.Labels{"trace_id": fmt.Sprintf("%032x", a.step)}
	a.requests.WithLabelValues("200").(prometheus.ExemplarAdder).AddWithExemplar(n, trace)
	if a.step%3 == 0 {
		a.requests.WithLabelValues("500").Inc()
	}
	for i := 0; i < 20; i++ {
		value := n * float64(i*i+1) / 37
		a.both.(prometheus.ExemplarObserver).ObserveWithExemplar(value, trace)
		a.native.Observe(value*100 - 50)
		a.classic.Observe(value)
		a.summary.Observe(value)
	}
	a.both.Observe(0)
	a.pool.Set(100 / n)
}

func main() {
	var lock sync.Mutex
	apps := map[string]*app{}
	http.HandleFunc("/metrics", func(w http.ResponseWriter, r *http.Request) {
		lock.Lock()
		defer lock.Unlock()
		scraper, _, _ := strings.Cut(r.UserAgent(), "/")
		a := apps[scraper]
		if a == nil {
			a = newApp()
			apps[scraper] = a
		}
		a.move()
		a.handler.ServeHTTP(w, r)
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(listener.Addr().(*net.TCPAddr).Port)
	log.Fatal(http.Serve(listener, nil))
}
