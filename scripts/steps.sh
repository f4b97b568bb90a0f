# Runs the steps of the tests and the lints. Every step runs even if an earlier one has failed, so that one run
# shows all failures.
#
# Each step writes its output to a numbered file in $RESULTS, from which summary.py makes the report.
# shellcheck shell=bash

# begin_steps NAME: starts a run, whose results replace those in target/results/NAME.
begin_steps() {
    RESULTS=$(target_dir)/results/$1
    { rm -rf "$RESULTS" && mkdir -p "$RESULTS"; } ||
        fail "cannot replace $RESULTS; if root has run the tests, use: sudo chown -R $(id -un) $(target_dir)"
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

# select_steps [--list | NAME...]: sets the array SELECTED to these names, or else to all of the array STEPS.
select_steps() {
    local name
    if [ "${1:-}" = --list ]; then
        printf '%s\n' "${STEPS[@]}"
        exit
    fi
    for name; do
        [[ " ${STEPS[*]} " == *" $name "* ]] || fail "there is no step named $name; choose from: ${STEPS[*]}"
    done
    SELECTED=("$@")
    [ ${#SELECTED[@]} -gt 0 ] || SELECTED=("${STEPS[@]}")
}

# Prints a hash of the commit, the uncommitted changes, and the user, on whom it depends which tests can run.
tree_state() {
    {
        id -u && git rev-parse HEAD && git diff --binary HEAD &&
            git ls-files -z --others --exclude-standard | xargs -0r sha256sum --
    } | sha256sum
}

# has_passed NAME: returns whether `recorded_step` has seen the step pass on this state of the tree.
has_passed() {
    local record
    record=$(target_dir)/results/all/$1/passed
    [ -e "$record" ] && [ "$(cat "$record")" = "$(tree_state)" ]
}

# recorded_step NAME COMMAND...: runs a step whose results stay until it runs again. A step that has skipped all its
# tests has not passed.
recorded_step() {
    local state report
    # Outside a repository, no later run matches the record.
    state=$(tree_state 2>/dev/null) || state=unknown
    begin_steps "all/$1"
    step "$@" && report=$(python3 -B "$ROOT/scripts/summary.py" "$RESULTS") || return 1
    [[ ${report##*$'\n'} == "0 passed, 0 failed, "[1-9]* ]] || echo "$state" >"$RESULTS/passed"
}

# end_steps [OPTION...]: waits for all steps and prints the report of summary.py. Fails if a step has failed.
# shellcheck disable=SC2120 # the options are optional
end_steps() {
    wait
    say "$SECONDS s in total; the output of each step is in $RESULTS"
    python3 -B "$ROOT/scripts/summary.py" "$RESULTS" "$@"
}
