#!/bin/sh
# Makes the secrets of a new federation: keys.sh DIR NAME...
# NAME is a host name or an IP address at which an edge's HTTP API is reached.
# The files are readable for all, since containers read them as another user.
# Only DIR protects them.
set -eu
if [ $# -lt 2 ]; then
  echo "usage: keys.sh DIR NAME..., for example: keys.sh secrets edge-az1 10.1.0.11" >&2
  exit 2
fi
dir=$1
shift
names=DNS:localhost,IP:127.0.0.1
for name; do
  case $name in
  *:*) names=$names,IP:$name ;;
  *[!0-9.]*) names=$names,DNS:$name ;;
  *) names=$names,IP:$name ;;
  esac
done

umask 022
mkdir -m 700 "$dir" # never replace keys that are in use
cd "$dir"
openssl rand -base64 32 >gossip.key
openssl rand -base64 32 >secrets.key
openssl rand -hex 32 >token
echo "write $(cat token)" >tokens
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 \
  -subj "/CN=grayfed edges" -addext "subjectAltName=$names" -addext "basicConstraints=critical,CA:FALSE" \
  -keyout admin.key -out admin.crt 2>openssl.log || { cat openssl.log >&2 && exit 1; }
rm openssl.log
chmod 644 admin.key
