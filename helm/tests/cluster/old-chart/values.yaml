service: { enabled: true, annotations: {} }
