#!/bin/sh
# Builds and starts three nodes, waits until they are ready, and smoke-tests them. Safe to run again.
set -eu

usage() {
    cat <<EOF
usage: deploy.sh [--prod] [--down]

Starts three nodes with Prometheus and Grafana using Docker Compose.
Without a container engine it starts three local processes instead.

  --prod  enable TLS, resource limits and restarts; needs a container engine
  --down  stop the deployment and keep its data
EOF
}

root=$(cd "$(dirname "$0")" && pwd)
secrets=$root/compose/secrets
ready_within_s=120
here=$root/local
# shellcheck source-path=SCRIPTDIR source=local/common.sh
. "$here/common.sh"

fail() {
    echo "deploy.sh: $1" >&2
    exit 1
}

# Prints the Compose command, if Compose is installed and a container engine is running.
find_compose() {
    docker info >/dev/null 2>&1 || return 0
    if docker compose version >/dev/null 2>&1; then
        echo docker compose
    elif command -v docker-compose >/dev/null; then
        echo docker-compose
    fi
}

compose() { $compose_command -f "$compose_file" "$@"; }

url() { echo "$base_url:$((first_port + $1 - 1))"; }

# request NODE PATH [CURL OPTION]...: fails unless the status is 2xx, and sends the token in $token_file.
request() {
    target=$(url "$1")$2
    shift 2
    set -- --silent --fail --noproxy '*' --max-time 10 "$@" "$target"
    if [ "$prod" = yes ]; then set -- --cacert "$secrets/ca.crt" --connect-to "::${BIND_ADDRESS:-127.0.0.1}:" "$@"; fi
    # The token goes through standard input, because other users can see arguments.
    sed 's/^/Authorization: Bearer /' "$token_file" | curl --header @- "$@"
}

# Copies the configuration to a file that is named after its content, and checks it with the new image.
check_revision() {
    mkdir -p "$revisions"
    NODE_CONFIG=$revisions/$(cksum <"$root/compose/tollgate.yaml" | tr ' ' -).yaml
    export NODE_CONFIG
    [ -f "$NODE_CONFIG" ] || install -m 644 "$root/compose/tollgate.yaml" "$NODE_CONFIG"
    compose run --rm -T tollgate-1 config check --credentials /etc/tollgate/tollgate.yaml ||
        fail "the configuration check failed, so the nodes were not changed"
}

start_containers() {
    if [ "$prod" = yes ]; then "$root/compose/make-secrets.sh"; fi
    SOURCE_COMMIT=${SOURCE_COMMIT:-$(git -C "$root" rev-parse HEAD 2>/dev/null || true)}
    export SOURCE_COMMIT DOCKER_BUILDKIT=1
    compose build
    revisions=$root/compose/revisions/$(basename "$compose_file" .yml)
    check_revision
    logs="$compose_command -f $compose_file logs"

    # Replace the nodes of a healthy cluster one at a time, so that it keeps its quorum.
    if is_ready 1 && is_ready 2 && is_ready 3; then
        for node in 1 2 3; do
            compose up -d "tollgate-$node"
            wait_for is_ready "$node"
        done
    fi
    compose up -d
    find "$revisions" -type f ! -name "$(basename "$NODE_CONFIG")" -exec rm {} +
}

start_processes() {
    echo "No container engine with Compose found: using three local nodes instead, without Prometheus and Grafana."
    first_port=${TOLLGATE_HTTP_BASE:-8081}
    logs="$data/*.log"
    if (running 1 && running 2 && running 3) >/dev/null; then
        echo "The nodes are already running."
        return
    fi

    if [ -z "${TOLLGATE_BIN:-}" ]; then
        command -v cargo >/dev/null || fail "cannot build without cargo: install Rust, or set TOLLGATE_BIN to a binary"
        (cd "$root/.." && cargo build --release --locked --target-dir target)
    fi
    "$here/down"
    "$here/up" >/dev/null
}

is_ready() { request "$1" /ready >/dev/null; }

# The request has an inline limit, so a shard must decide it regardless of the configuration.
decides() {
    request "$1" /v1/acquire --data '{"prefix":"smoke-test","endpoint":"deploy","limit":{"requests_per_minute":600}}' |
        grep -q '"degraded":false'
}

# wait_for CHECK NODE
wait_for() {
    deadline=$(($(date +%s) + ready_within_s))
    until "$1" "$2"; do
        [ "$(date +%s)" -lt "$deadline" ] || fail "node $2 still fails the check '$1' after $ready_within_s s: see $logs"
        sleep 1
    done
}

# use_token FILE NAME SCOPE: issues a token, unless the cluster accepts the one in the file.
use_token() {
    token_file=$secrets/$1
    if [ -s "$token_file" ] && request 1 /v1/cluster >/dev/null; then return; fi
    token=$(compose exec -T tollgate-1 tollgate tokens create --name "$2" --scope "$3")
    # Written in place: a container would not see a file that replaces the mounted one.
    (umask 077 && echo "$token" >"$token_file")
}

# The trial's first token is in a volume.
copy_trial_token() {
    if [ -s "$secrets/trial.token" ]; then return; fi
    (umask 077 && mkdir -p "$secrets" && compose run --rm -T keys cat /keys/admin.token >"$secrets/trial.token")
}

print_next_steps() {
    options='' flag='' login=''
    if [ -n "$compose_command" ]; then options=" -H \"Authorization: Bearer \$(cat $token_file)\""; fi
    if [ "$prod" = yes ]; then
        options=" --cacert $secrets/ca.crt$options"
        flag=" --prod"
        login=" (user admin, password in $secrets/grafana.password)"
    fi
    echo "Three nodes are ready and passed the smoke test: $(url 1) $(url 2) $(url 3)"
    echo
    echo "  Try it:   curl$options -d '{\"endpoint\":\"users\",\"labels\":{\"user\":\"42\",\"tier\":\"pro\"}}' $(url 1)/v1/acquire"
    if [ -n "$compose_command" ]; then
        echo "  Token:    $token_file (scope admin)"
        echo "  Manage:   $compose_command -f $compose_file exec tollgate-1 tollgate --help"
        echo "  Grafana:  http://127.0.0.1:3000$login"
    fi
    echo "  Logs:     $logs"
    echo "  Stop:     $0$flag --down"
}

prod=no down=no
compose_file=$root/compose/docker-compose.yml base_url=http://127.0.0.1 first_port=8081 token_file=/dev/null
for argument in "$@"; do
    case $argument in
        --prod) prod=yes compose_file=$root/compose/docker-compose.prod.yml base_url=https://localhost ;;
        --down) down=yes ;;
        -h | --help) usage; exit ;;
        *) usage >&2; exit 2 ;;
    esac
done

# Local nodes have neither TLS nor tokens, so --prod must not fall back to them.
compose_command=$(find_compose)
if [ "$prod" = yes ] && [ -z "$compose_command" ]; then
    fail "--prod needs a running container engine with Compose (check 'docker info'); without one, use the systemd service: see docs/operations/deploy.md"
fi

# Production uses a separate Compose project, so that a trial cannot replace its containers.
if [ "$prod" = yes ]; then
    compose_command="$compose_command -p tollgate-prod"
    BIND_ADDRESS=${BIND_ADDRESS:-$(sed -n 's/^BIND_ADDRESS=//p' "$root/compose/.env")}
fi

if [ "$down" = yes ]; then
    if [ -n "$compose_command" ]; then compose --profile redis down; fi
    if [ "$prod" = no ]; then "$here/down"; fi
    echo "Stopped. The data is kept."
    exit
fi

command -v curl >/dev/null || fail "cannot check the nodes without curl: install it"
if [ -n "$compose_command" ]; then start_containers; else start_processes; fi
for node in 1 2 3; do wait_for is_ready "$node"; done
if [ "$prod" = yes ]; then
    use_token prometheus.token prometheus read
    use_token admin.token admin admin
elif [ -n "$compose_command" ]; then
    copy_trial_token
    use_token trial.token admin admin
fi
for node in 1 2 3; do wait_for decides "$node"; done
print_next_steps
