apiVersion: v2
name: bulkhead
description: A telemetry gateway that syncs data to disk before acknowledging it, and an agent for each node.
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.30.0-0"
keywords: [ logs, metrics, traces, profiles, opentelemetry ]
annotations:
  artifacthub.io/license: Apache-2.0
