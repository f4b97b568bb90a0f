storage: { max: 64MiB, shards: 8 }
