# Runs the steps of `make test` and `make lint`. Every step runs even if an earlier one has failed, so that one run
# shows all failures.
#
# Each step writes its output to a numbered file in $RESULTS, from which summary.py makes the report.
# shellcheck shell=bash

# begin_steps NAME: starts a run, whose results replace those in target/results/NAME.
begin_steps() {
    RESULTS=$(target_dir)/results/$1
    rm -rf "$RESULTS" && mkdir -p "$RESULTS"
    step_number=100
}

# run_step NAME COMMAND...: runs the command with its output in the step's file, and prints one line about it.
run_step() {
    local file=$RESULTS/$step_number begun=$SECONDS outcome=ok
    # A step that is killed keeps this entry.
    printf 'FAILED 0 %s\n' "$1" >"$file.step"
    ("${@:2}") </dev/null >"$file.log" 2>&1 || outcome=FAILED
    printf '%s %s %s\n' "$outcome" "$((SECONDS - begun))" "$1" >"$file.step"
    printf '%-6s %5s s  %s\n' "$outcome" "$((SECONDS - begun))" "$1"
    [ "$outcome" = ok ]
}

# step NAME COMMAND...: runs a step in the foreground.
step() {
    step_number=$((step_number + 1))
    run_step "$@"
}

# enqueue NAME COMMAND...: starts a step in the background, as soon as fewer than $PLACES are running.
# $NICE lowers its priority.
enqueue() {
    while [ "$(jobs -rp | wc -l)" -ge "$PLACES" ]; do wait -n; done
    step_number=$((step_number + 1))
    (
        trap - INT
        [ -z "${NICE:-}" ] || renice -n "$NICE" "$BASHPID" >/dev/null
        run_step "$@"
    ) &
}

# Waits for all steps and prints the report. Fails if a step has failed.
end_steps() {
    wait
    say "$SECONDS s in total; the output of each step is in $RESULTS"
    python3 -B "$ROOT/scripts/summary.py" "$RESULTS"
}
