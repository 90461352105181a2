# shellcheck shell=bash
# Shared by the scripts in deploy/.

step() { printf '== [%3d s] %s\n' "$SECONDS" "$*"; }
fail() { echo "FAILED: $*" >&2; exit 1; }

# need PROGRAM...: exits with 2 and names all that are missing.
need() {
    local program missing=()
    for program; do
        command -v "$program" >/dev/null || missing+=("$program")
    done
    if ((${#missing[@]})); then
        echo "not run: missing ${missing[*]}; the head of $0 lists what it needs" >&2
        exit 2
    fi
}

# prints EXPECTED COMMAND...
prints() {
    local output
    output=$("${@:2}") || fail "${*:2}"
    [[ $output == "$1" ]] || fail "${*:2} printed '$output', expected '$1'"
}

# refuses TEXT COMMAND...: the command fails with a message that contains TEXT.
refuses() {
    local output
    if output=$("${@:2}" 2>&1); then fail "accepted: ${*:2}"; fi
    [[ $output == *"$1"* ]] || fail "${*:2} did not mention '$1': $output"
}

# eventually COMMAND...: repeats the command until it succeeds, for five minutes at most.
eventually() {
    local output deadline=$((SECONDS + 300))
    until output=$("$@" 2>&1); do
        ((SECONDS < deadline)) || fail "timed out: $*: $output"
        sleep 2
    done
}
