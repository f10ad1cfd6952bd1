# Finds or fetches a worker, and becomes it. The client has set `id`, `protocol`, `system`, `bytes`, `own` and `options`.
# The shell reads this from the client, so no other program may read the standard input unasked.
say() { printf '\n@tripod %s\n' "$1"; }
id_of() { "$1" worker --id 2>/dev/null </dev/null; }
# dash drops the functions that the login has exported, such as `module`. Linux still has them; here each is one line.
functions=$(tr '\n\0' '\1\n' 2>/dev/null </proc/$$/environ | grep '^BASH_FUNC_' 2>/dev/null)
become() {
    set -- "$1" worker $options
    [ -z "$functions" ] && exec "$@"
    set -f
    IFS='
'
    for definition in $functions; do set -- "$(printf %s "$definition" | tr '\1' '\n')" "$@"; done
    exec env "$@"
}
is_private() { [ -d "$1" ] && [ -O "$1" ] && [ ! -L "$1" ]; }
# Below this level, a bash that sees the variables of ssh reads .bashrc before each command.
export SHLVL=2
say shell
installed=$(command -v tripod)
[ -O "$own" ] && [ "$(id_of "$own")" = "$protocol $id" ] && become "$own"
[ -n "$installed" ] && [ "$(id_of "$installed")" = "$protocol $id" ] && become "$installed"
user=$(id -u 2>/dev/null </dev/null)
set -- "${XDG_CACHE_HOME:-${HOME:-/dev/null}/.cache}/tripod" "${TMPDIR:-/tmp}/tripod-$user" "/var/tmp/tripod-$user"
for cache; do
    is_private "$cache" && id_of "$cache/$id/tripod" >/dev/null && { touch "$cache/$id" 2>/dev/null; become "$cache/$id/tripod"; }
done
problem="it is $(uname -sm), and this program is for $system; install tripod in its PATH"
if [ "$(uname -sm)" = "$system" ]; then
    problem="it has no directory in which a program can be stored and run"
    for cache; do
        (umask 77; mkdir -p "$cache") 2>/dev/null && is_private "$cache" || continue
        new=$(mktemp "$cache/new.XXXXXX" 2>/dev/null) || continue
        trap 'rm -f "$new"' EXIT
        trap 'exit 1' HUP INT PIPE TERM
        if echo '#!/bin/sh' >"$new" && chmod 700 "$new" && "$new" </dev/null; then
            say send
            head -c "$bytes" | { cat >"$new" || cat >/dev/null; }
            problem="it has no room for the program in $cache"
            if [ "$(wc -c <"$new")" -eq "$bytes" ]; then
                if problem=$("$new" worker --id 2>&1 </dev/null); then
                    find "$cache" -maxdepth 1 \( -name 'worker-*' -o -name 'new.*' \) -mtime +30 -exec rm -rf {} + </dev/null
                    mkdir -p "$cache/$id" && mv -f "$new" "$cache/$id/tripod" && become "$cache/$id/tripod"
                fi
                problem="this program does not run there, as the static build would: $(echo "$problem" | head -n 1)"
                break
            fi
        fi 2>/dev/null
        rm -f "$new"
    done
    rm -f "$new"
fi
case $([ -n "$installed" ] && id_of "$installed") in "$protocol "*) become "$installed" ;; esac
say "unfit $problem"
exit 1
