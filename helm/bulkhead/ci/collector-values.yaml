# Only the collector, with all of its features and no backend.
existingSecret: bulkhead-keys
gateway: { enabled: false }
collector: { perfEventParanoid: 2 }
