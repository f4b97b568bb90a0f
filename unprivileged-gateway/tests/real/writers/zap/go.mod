module shop

go 1.21

require go.uber.org/zap v1.27.0
