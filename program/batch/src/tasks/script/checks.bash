# shellcheck shell=bash disable=SC2016,SC2155
# The checks of ../script.rs. These lines are joined into one, so each command ends with a semicolon.
# The status 141 is that of SIGPIPE: the program's reader has left.

shopt -s inherit_errexit 2> /dev/null || :;

# Takes `exit` or `return`, the status of a pipeline, and the statuses of its programs.
__tripod_check() {
    local leave=$1 status=$2 place=0 code;
    shift 2;
    [[ $status = 0 && $- = *e* ]] || return "$status";
    for code; do
        place=$((place + 1));
        [[ $code = 0 || $code = 141 ]] && continue;
        # In a function that is called as a condition, the shell ignores `set -e`.
        local ignored="$(trap - ERR; set -e; false; echo yes)";
        [[ $leave = return && -n $ignored ]] && return 0;
        echo "tripod: program $place of $# in a pipeline has failed with exit code $code" >&2;
        [[ $leave = return ]] && return "$code";
        [[ -z ${__tripod_is_inside-} ]] || kill -s USR2 $$;
        exit "$code";
    done;
};
__tripod_pipeline='__tripod_check return "$?" "${PIPESTATUS[@]}"';
__tripod_and='__tripod_check exit "$?" "${PIPESTATUS[@]}"';

# The shell drops the status of most substitutions, so a signal reports their failure.
__tripod_report() {
    [[ $1 != 141 && $- = *e* ]] || return 0;
    echo "tripod: a program in a substitution has failed with exit code $1" >&2;
    kill -s USR2 $$;
    exit "$1";
};
__tripod_substitution='__tripod_is_inside=1; set -E; trap "__tripod_report \$?" ERR';
trap 'exit 1' USR2;
