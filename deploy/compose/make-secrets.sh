#!/bin/sh
# Creates the secrets of docker-compose.prod.yml that are missing, in ./secrets beside this script.
#
# TLS_NAMES  additional names for a new certificate, such as DNS:limits.example.com,IP:192.0.2.7
set -eu
umask 077
secrets=$(dirname "$0")/secrets
mkdir -p "$secrets"
cd "$secrets"
chmod 700 .

for secret in cluster.key master.key grafana.password; do
    [ -s "$secret" ] || openssl rand -hex 32 >"$secret"
done

new_key() { openssl ecparam -name prime256v1 -genkey -noout -out "$1"; }

# The CA outlives the certificate, so a renewal needs no change in the clients.
if [ ! -s tls.crt ]; then
    if [ ! -s ca.crt ]; then
        new_key ca.key
        openssl req -x509 -key ca.key -subj "/CN=Tollgate CA" -days 3650 -addext keyUsage=critical,keyCertSign -out ca.crt
    fi
    new_key tls.key
    cat >tls.ext <<EOF
subjectAltName=DNS:tollgate-1,DNS:tollgate-2,DNS:tollgate-3,DNS:localhost,IP:127.0.0.1${TLS_NAMES:+,$TLS_NAMES}
extendedKeyUsage=serverAuth
authorityKeyIdentifier=keyid
EOF
    openssl req -new -key tls.key -subj /CN=tollgate |
        openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -days 825 -extfile tls.ext -out tls.crt
    rm tls.ext
fi

# A new cluster adopts these tokens.
[ -s admin.token ] || echo "tg_FirstAdmin00_$(openssl rand -hex 16)" >admin.token
[ -s prometheus.token ] || echo "tg_Prometheus00_$(openssl rand -hex 16)" >prometheus.token

# Prometheus and Grafana read these as their own users. On the host, the directory's mode protects them.
chmod 644 ca.crt grafana.password prometheus.token
