# docs/guides/sizing.md#load-test describes the test and its results.
name: load-test
on:
  workflow_dispatch:
    inputs:
      rates: { description: Log records per second in each step, default: "5k,20k,50k,100k,250k,500k,1M,2M" }
      seconds: { description: The duration of each step in seconds, default: "120" }
      release: { description: The Helm release, default: bulkhead }
      namespace: { description: Its namespace, default: telemetry }
permissions: { contents: read }
defaults: { run: { shell: bash } }
concurrency: load-test

jobs:
  load-test:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - name: Load test
        env:
          KUBECONFIG: ${{ runner.temp }}/kubeconfig
          KUBECONFIG_TEXT: ${{ secrets.LOAD_TEST_KUBECONFIG }}
          RELEASE: ${{ inputs.release }}
          NAMESPACE: ${{ inputs.namespace }}
          RATES: ${{ inputs.rates }}
          STEP_SECONDS: ${{ inputs.seconds }}
        # With `exec`, the signal of a cancelled run reaches the script, which then deletes the Job.
        run: |
          (umask 077 && printf '%s\n' "${KUBECONFIG_TEXT:?set the secret LOAD_TEST_KUBECONFIG}" >"$KUBECONFIG")
          exec scripts/load-test-cluster.sh "$RELEASE" "$NAMESPACE" "$RATES" "$STEP_SECONDS" results
      - if: always() && hashFiles('results/summary.md') != ''
        run: cat results/summary.md >>"$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@v7
        with: { name: load-test, path: results }
