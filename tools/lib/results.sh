# shellcheck shell=bash
# Collects what passes, fails or does not run, for the report at the end of tools/test. Scripts
# source this file after need.sh, and set $results to an empty folder.

begin_results() {
    # Tests append to this file, too (tests/kit/src/skip.rs). Each line is "WHAT: REASON".
    export QUOIN_SKIPS=${results:?}/skips
    touch "$QUOIN_SKIPS" "$results/failures" "$results/output"
}

# skip WHAT REASON: records that something cannot run on this machine.
skip() {
    echo "$1: $2" >>"$QUOIN_SKIPS"
}

# check TITLE COMMAND...: runs a check in a section of its own. If it fails, the others still run.
check() {
    say "$1"
    "${@:2}" || echo "$1" >>"$results/failures"
}

# cargo_test FLAG... [-- FILTER...]: runs `cargo test`, and keeps its output for the report. Fails
# also if a filter selects no test, as after a test was renamed.
cargo_test() {
    local output=$results/last status=0 word previous='' is_filter=''
    cargo test --no-fail-fast "$@" | tee "$output" || status=1
    cat "$output" >>"$results/output"
    for word in "$@"; do
        if [[ $is_filter && $word != -* && $previous != --skip ]] &&
            ! grep -q "^test [^ ]*$word" "$output"; then
            echo "no test has '$word' in its name" >&2
            status=1
        fi
        [ "$word" != -- ] || is_filter=yes
        previous=$word
    done
    return "$status"
}

# report_results [WHAT: REASON]...: lists what did not run and what failed. Fails if a check has
# failed, or if CI is set and something was skipped that the arguments do not name.
report_results() {
    local line expected note
    sed -n 's/^test \(.*\) \.\.\. ignored\(, \(.*\)\)\{0,1\}$/on demand: \1: \3/p' "$results/output" |
        sort -u
    while IFS= read -r line; do
        note=
        for expected in "$@"; do
            [ "${expected%%: *}" != "${line%%: *}" ] || note=" (expected in CI: ${expected#*: })"
        done
        echo "skipped: $line$note"
        if [ -n "${CI:-}" ] && [ -z "$note" ]; then
            echo "${line%%: *} must run in CI: install what it needs, or add it to" \
                "expected_skips in tools/test" >>"$results/failures"
        fi
    done < <(sort -u "$QUOIN_SKIPS")
    if [ -s "$results/failures" ]; then
        sed 's/^/failed: /' "$results/failures" >&2
        return 1
    fi
    echo "every check that ran has passed; $(sort -u "$QUOIN_SKIPS" | wc -l) skipped"
}
