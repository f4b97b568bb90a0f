receive:
	otlp: {}
