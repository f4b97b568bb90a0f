receive: { otlp: !env {} }
