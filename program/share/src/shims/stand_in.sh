#!/bin/sh
# When Tripod is no longer installed, the shims in the directory above call this script instead. It runs their tools.
if [ "$1" = share ]; then shift; fi
tripod_tool=${2##*/}
shift 2

# A shim may have put Tripod's folder and this folder at the front of PATH.
case ${PATH#*:} in
*/.stand-in:*) PATH=${PATH#*/.stand-in:} ;;
esac

# Leave out the directories that have a shim of the tool.
tripod_rest=$PATH:
tripod_kept=
while [ -n "$tripod_rest" ]; do
    tripod_folder=${tripod_rest%%:*}
    tripod_rest=${tripod_rest#*:}
    tripod_file=${tripod_folder:-.}/$tripod_tool
    tripod_line=
    if [ -f "$tripod_file" ] && [ -r "$tripod_file" ]; then
        { read -r tripod_line && read -r tripod_line; } <"$tripod_file"
    fi
    case $tripod_line in
    "# Written by "?"tripod share install"?.) ;;
    *) tripod_kept=$tripod_kept:$tripod_folder ;;
    esac
done
PATH=${tripod_kept#:}
exec "$tripod_tool" "$@"
