module shop

go 1.27

require go.uber.org/zap v1.28.0
