# shellcheck shell=bash disable=SC2016,SC2155
# The checks of ../script.rs. These lines are joined into one, so each command ends with a semicolon.
# The status 141 is that of SIGPIPE: the program's reader has left.

shopt -s inherit_errexit 2> /dev/null || :;

# Ends the script with a status, even from a subshell, whose own status may be dropped.
__tripod_exit() {
    [[ $BASH_SUBSHELL = 0 ]] || kill -s USR2 $$;
    exit "$1";
};
trap 'exit 1' USR2;

# Takes `always` or `asked`, the status of a pipeline, and the statuses of its programs.
__tripod_check() {
    local when=$1 status=$2 place=0 code;
    shift 2;
    [[ $status = 0 && $- = *e* ]] || return "$status";
    for code; do
        place=$((place + 1));
        [[ $code = 0 || $code = 141 ]] && continue;
        # Within a condition, the shell ignores `set -e`.
        local ignored="$(trap - ERR; set -e; false; echo yes)";
        [[ $when = asked && -n $ignored ]] && return 0;
        echo "tripod: program $place of $# in a pipeline has failed with exit code $code; if that is fine, add || true" >&2;
        [[ -z $ignored ]] || __tripod_exit "$code";
        return "$code";
    done;
};
__tripod_pipeline='__tripod_check always "$?" "${PIPESTATUS[@]}"';
__tripod_asked='__tripod_check asked "$?" "${PIPESTATUS[@]}"';

__tripod_report() {
    [[ $1 != 0 && $1 != 141 && $- = *e* ]] || return 0;
    # A script that has ended has read all that it wanted.
    kill -0 $$ 2> /dev/null || return 0;
    echo "tripod: a program in a substitution has failed with exit code $1; if that is fine, add || true" >&2;
    trap - EXIT;
    __tripod_exit "$1";
};
__tripod_substitution='set -E; trap "__tripod_report \$?" ERR';
# Nothing ever sees the status of `<(...)`, not even a condition.
__tripod_input='set -E; trap "__tripod_report \$?" ERR EXIT';
