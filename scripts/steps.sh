# Runs the steps of the tests and the lints. Every step runs even if an earlier one has failed, so that one run
# shows all failures. summary.py makes the report from the files that the steps leave in $RESULTS.
# shellcheck shell=bash

# begin_steps NAME: starts a run, whose results replace those in target/results/NAME. Within a step of another run, the
# results are added to that one.
begin_steps() {
    [ -z "${JUNIT:-}" ] || return 0
    export RESULTS
    RESULTS=$(target_dir)/results/$1
    { rm -rf "$RESULTS" && mkdir -p "$RESULTS"; } ||
        fail "cannot replace $RESULTS; if root has run the tests, use: sudo chown -R $(id -un) $(target_dir)"
}

# step NAME COMMAND...: runs the command, which may write a report of its tests to the file $JUNIT.
step() {
    local file=$RESULTS/${1// /-}
    say "$1, after $SECONDS s"
    # A step that is killed keeps this file.
    touch "$file.failed"
    (JUNIT=$file.xml "${@:2}") </dev/null 2>&1 | tee "$file.log"
    [ "${PIPESTATUS[0]}" -eq 0 ] && rm "$file.failed"
}

# Prints the report, and fails if a step has failed. Within a step of another run, it leaves both to that one.
end_steps() {
    [ -z "${JUNIT:-}" ] || return 0
    say "$SECONDS s in total; the output of each step is in $RESULTS"
    python3 -B "$ROOT/scripts/summary.py" "$RESULTS"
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
