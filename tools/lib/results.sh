# shellcheck shell=bash
# Runs the checks of tools/test, and collects what passes, fails or does not run. Scripts source this
# file after need.sh, and export $results, an empty folder.

begin_results() {
    # Tests append to these files (tests/kit/src/skip.rs). Each line is "WHAT: REASON".
    export QUOIN_SKIPS=${results:?}/skips QUOIN_REPETITIONS=$results/repetitions
    touch "$QUOIN_SKIPS" "$QUOIN_REPETITIONS" "$results/failures" "$results/causes" "$results/seconds"
}

# skip WHAT REASON: records that something cannot run on this machine.
skip() {
    echo "$1: $2" >>"$QUOIN_SKIPS"
}

# check TITLE COMMAND...: runs a check. If it fails, the others still run. Its output is printed when
# it has ended, so that it does not mix with theirs.
check() {
    local begun=$EPOCHSECONDS log
    log=$(mktemp -p "$results" running.XXXXXX)
    say "$1" >"$log"
    if ! "${@:2}" </dev/null >>"$log" 2>&1; then
        echo "$1" >>"$results/failures"
        # The report repeats the cause, which is thousands of lines above it by then.
        { grep --text --max-count=5 --after-context=5 'panicked at' "$log" || tail -n 20 "$log"; } |
            cut --bytes=-500 >>"$results/causes"
    fi
    printf '%6d  %s\n' $((EPOCHSECONDS - begun)) "$1" >>"$results/seconds"
    flock "$results" cat "$log"
    rm "$log"
}

# check_if TITLE SCRIPT COMMAND...: runs a check, or reports a skip if `SCRIPT --available` fails.
check_if() {
    local reason
    if reason=$("$2" --available); then
        check "$1" "${@:3}"
    else
        skip "$1" "${reason:-$2 --available has failed}"
    fi
}

# side_by_side COUNT LINE...: runs COUNT of these lines of shell code at a time, in their order. They
# can call the functions of the calling script, and read its exported variables.
side_by_side() {
    # With the functions in a file, the programs of the checks do not inherit them.
    declare -f >"$results/functions"
    # shellcheck disable=SC2016 # The shell of each line expands it.
    printf '. "$results/functions"; %s\0' "${@:2}" |
        xargs --null --max-args=1 --max-procs="$1" bash -euo pipefail -c ||
        echo "one of the checks could not be run" >>"$results/failures"
}

# build_tests FLAG...: builds test programs, and notes their paths.
build_tests() {
    cargo test --no-run --color=never "$@" 2>&1 | tee "$results/build"
    sed -n 's/^ *Executable .*(\(.*\))$/\1/p' "$results/build" >"$results/programs"
}

# test_programs: prints the names of the built test programs. Several may have the same name.
test_programs() {
    sed 's|.*/||; s/-[0-9a-f]*$//' "$results/programs" | sort -u
}

# run_tests NAMES [FILTER | FLAG]...: runs the test programs with these names. Unlike `cargo test`, it
# does not wait while cargo compiles something else. Fails also if a filter selects no test, as after
# a test was renamed.
run_tests() {
    local name program word status=0 output
    output=$(mktemp -p "$results")
    for name in $1; do
        grep -q "/$name-[0-9a-f]*$" "$results/programs" || { echo "$name was not built"; status=1; }
        while read -r -u 3 program; do
            "$program" "${@:2}" | tee -a "$output" || status=1
        done 3< <(grep "/$name-[0-9a-f]*$" "$results/programs")
    done
    for word in "${@:2}"; do
        if [[ $word != -* ]] && ! grep -q "^test [^ ]*$word" "$output"; then
            echo "no test has '$word' in its name"
            status=1
        fi
    done
    return "$status"
}

# end_results: prints the output of the checks that were interrupted, and removes the folder.
end_results() {
    find "$results" -name 'running.*' -exec cat {} +
    rm -rf "$results"
}

# report_results: lists the time of each check, what did not run, what was repeated, and what failed.
# Fails if a check has failed, or if CI is set and something was skipped.
report_results() {
    say "seconds for each check; most have run side by side"
    cat "$results/seconds"
    printf '%6d  total\n' "$SECONDS"
    say "results"
    sort -u "$QUOIN_SKIPS" | sed 's/^/skipped: /'
    sed 's/^/repeated: /' "$QUOIN_REPETITIONS"
    if [ -n "${CI:-}" ] && [ -s "$QUOIN_SKIPS" ]; then
        echo "nothing may be skipped in CI: install what is missing" >>"$results/failures"
    fi
    if [ -s "$results/failures" ]; then
        cat "$results/causes" >&2
        sed 's/^/failed: /' "$results/failures" >&2
        return 1
    fi
    echo "every check that ran has passed; $(sort -u "$QUOIN_SKIPS" | wc -l) skipped, $(wc -l <"$QUOIN_REPETITIONS") repeated"
}
