"""The chart on a Kubernetes cluster. scripts/cluster.sh runs the scenarios, and helm/README.md describes them."""
