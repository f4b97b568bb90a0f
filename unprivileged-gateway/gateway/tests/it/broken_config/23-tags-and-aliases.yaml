receive: { otlp: !env {} }
storage: &it { max: *it }
