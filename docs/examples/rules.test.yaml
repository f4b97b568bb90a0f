tests:
  # Log records: sent as OTLP, or lines of a container.
  - name: a health check is dropped
    log: { line: "GET /healthz 200" }
    expect: { dropped: no-health }
  - name: the number of a card is redacted
    log: { line: "paid with 4111111111111111", level: info, resource: { service.name: shop } }
    expect: { line: "paid with ***", attributes: { service.name: shop } }
  - name: lines of the shop carry its team
    log: { pod: shop/cart-0/web, stream: stderr, line: "out of stock" }
    expect: { line: "out of stock", attributes: { team: blue, container: web } }
  - name: those of others do not
    log: { pod: bank/vault-0/door, line: "closed" }
    expect: { attributes: { team: "" } }

  # Spans. `a-tenth` keeps what it meets unless a test specifies otherwise.
  - name: no user's address leaves with a span
    span: { name: checkout, attributes: { user.email: ann@example.com, http.route: /checkout } }
    expect: { name: checkout, attributes: { http.route: /checkout }, exact: true }
  - name: nine of ten traces are dropped
    span: { name: checkout }
    sample: drop
    expect: { dropped: a-tenth }

  # Targets as they were found, and series on the whole way from a target to a destination.
  - name: a target is known by its host
    target: { __address__: "10.0.0.1:9100" }
    scrape: static/node
    expect: { labels: { instance: "10.0.0.1:9100", job: node, env: prod, host: 10.0.0.1 } }
  - name: the old network is not scraped
    target: { __address__: "10.9.0.1:9100" }
    scrape: static/node
    expect: { dropped: relabel }
  - name: what Go says of itself stays here
    series: { __name__: go_goroutines }
    scrape: static/node
    expect: { dropped: metric_relabel }
  - name: a series arrives with its target's host and the name of the cluster
    series: { __name__: node_load1 }
    target: { __address__: "10.0.0.1:9100" }
    scrape: static/node
    send: prometheus
    expect:
      labels:
        __name__: node_load1
        instance: { matches: '10\.0\.0\.1:\d+' }
        job: node
        host: 10.0.0.1
        cluster: c1
  - name: no bucket is stored
    series: { __name__: http_request_duration_seconds_bucket, le: "0.5" }
    expect: { dropped: no-buckets }

  - name: a stack trace is one record with its own time and level
    log:
      pod: shop/cart-0/web
      line: |
        2026-03-01T10:00:00.120Z ERROR order 18 failed
        java.lang.IllegalStateException: no stock
            at shop.Stock.take(Stock.java:42)
    expect: { records: 1, level: error, time: "2026-03-01T10:00:00.12Z" }
