# Shared by up and down. Source it with $here set to this directory.

data=${TOLLGATE_LOCAL_DATA:-$here/data}
# Canonicalize the path, because `running` compares it as text.
if [ -d "$data" ]; then data=$(cd "$data" && pwd -P); fi

# Prints the PID of node $1 if it is running. Checks the command line, because the PID may have been reused.
running() {
    [ -s "$data/$1.pid" ] || return 1
    pid=$(cat "$data/$1.pid")
    command=$( (tr '\0' ' ' <"/proc/$pid/cmdline") 2>/dev/null) || return 1
    case "$command" in
        *" serve --node $1 "*" --data $data/$1 ") echo "$pid" ;;
        *) return 1 ;;
    esac
}
