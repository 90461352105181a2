# shellcheck shell=bash disable=SC2154 # parts.sh sets `inputs`.
# Remembers the last pass of each part of the full tier. The record is committed, so a pass counts in every clone.

record=.ci/passes.tsv
record_header=$'part\tinputs\tseconds\tcores\tdate\tcommit'

# fingerprint PART: prints a hash of what the part depends on: its files as they are in the working tree, its commands, the compiler,
# and the variables that shape tests. Outside a Git repository it prints nothing.
fingerprint() {
    git rev-parse --git-dir >/dev/null 2>&1 || return 0
    local inputs file
    inputs_of "$1"
    {
        git ls-files -z --cached --others --exclude-standard -- "${inputs[@]}" | LC_ALL=C sort -zu |
            while IFS= read -rd '' file; do [[ ! -f "$file" ]] || printf '%s\0' "$file"; done | xargs -0 -r sha256sum
        # Bash versions differ in how they indent a function.
        declare -f "full_$1" | tr -d '[:space:]'
        cat .ci/tools.sh .ci/builds.sh
        rustc --version
        uname -m
        env | { grep -E '^(RINGFLEET_|BOLERO_|RUSTFLAGS=)' || true; } | LC_ALL=C sort
    } | sha256sum | cut -c 1-16
}

# last_pass PART FINGERPRINT: describes the recorded pass, if it had these inputs.
last_pass() {
    [[ -f "$record" && -n "$2" ]] || return 0
    awk -F '\t' -v part="$1" -v inputs="$2" '$1 == part && $2 "" == inputs "" { print "passed on " $5 " at " $6 " in " $3 " s" }' "$record"
}

# forget_pass PART
forget_pass() {
    [[ -f "$record" ]] || return 0
    local others
    others="$(awk -F '\t' -v part="$1" '$1 != part' "$record")"
    echo "$others" >"$record"
}

# remember_pass PART FINGERPRINT SECONDS: records a pass, unless the inputs changed while the part ran.
remember_pass() {
    [[ -n "$2" && "$(fingerprint "$1")" == "$2" ]] || return 0
    local rows
    rows="$(
        [[ ! -f "$record" ]] || awk -F '\t' -v part="$1" 'NR > 1 && $1 != part' "$record"
        printf '%s\t%s\t%d\t%d\t%s\t%s\n' "$1" "$2" "$3" "$(nproc)" "$(date -u +%F)" "$(git rev-parse --short=8 HEAD)"
    )"
    { echo "$record_header" && LC_ALL=C sort <<<"$rows"; } >"$record"
}
