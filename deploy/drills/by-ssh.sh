#!/bin/sh
# Injects and reverts a drill's faults over ssh, as root. The argument is inject or
# revert, and the fault is in GRAYFED_FAULT_*. Without these variables, revert
# undoes everything that drills have left. The file machines lists the services.
# Every fault reverts itself after 15 minutes, even if the drill's machine is gone.
# Reverting a fault that is not active succeeds.
set -eu
cd "$(dirname "$0")"

usage() {
  echo "usage: by-ssh.sh inject|revert, with the fault in GRAYFED_FAULT_KIND and so on" >&2
  exit 2
}

# refuse REASON fails an injection. A revert succeeds, since nothing was injected.
refuse() {
  [ "$action" = inject ] || exit 0
  echo "nothing was injected: $1" >&2
  exit 1
}

[ $# = 1 ] || usage
action=$1 kind=${GRAYFED_FAULT_KIND-} patterns=${GRAYFED_FAULT_PARTS-}
case $action:$kind in
revert:) kind=any patterns='*' ;;
inject:) usage ;;
inject:* | revert:*) ;;
*) usage ;;
esac
case $kind in
any | kill | freeze) ;;
subset-crash) kind="kill" ;;
etcd-gone) kind=kill patterns='*/etcd' ;;
consul-gone) kind=kill patterns='*/consul' ;;
partition)
  patterns=$(printf '%s\n' "${GRAYFED_FAULT_FROM-}" | sed 's|$|/*|')
  [ -z "${GRAYFED_FAULT_TO-}" ] || refuse "by-ssh.sh can only partition zones from all other nodes"
  ;;
*) refuse "by-ssh.sh does not support the fault $kind" ;;
esac

# matches WORD PATTERNS, one pattern a line
matches() {
  while IFS= read -r pattern; do
    # shellcheck disable=SC2254 # it is a pattern
    case $1 in $pattern) return 0 ;; esac
  done <<END
$2
END
  return 1
}

# on_machine is the remote script. Its arguments are ACTION KIND SERVICE HEALTH NEAR:
# HEALTH is the service's health URL or -, and NEAR lists the addresses that stay
# reachable in a partition. The timer drill-SERVICE exists from before the injection
# until the service is back. The unit that it starts reverts the fault.
on_machine=$(
  cat <<'END'
main() {
  action=$1 kind=$2 service=$3 health=$4 near=$5
  [ "$kind" != partition ] || service=partition
  case $action:$kind in
  revert:any) revert_all ;;
  revert:*) revert ;;
  inject:*)
    ! systemctl --quiet is-active "drill-$service.timer" || fail "$service still has a fault from an earlier drill"
    "inject_$kind"
    ;;
  esac
}

# timer COMMANDS schedules the revert. The commands go into a file, because systemd 252
# corrupts semicolons in a transient unit when it reloads.
timer() {
  echo "$1" >"/run/drill-$service.sh"
  systemd-run --quiet --collect --property=Type=oneshot --on-active=15min --unit="drill-$service" /bin/sh "/run/drill-$service.sh"
}

# Only ssh, loopback and the addresses in NEAR stay reachable.
inject_partition() {
  command -v nft >/dev/null || fail "nft is not installed"
  timer "nft delete table inet drill 2>/dev/null || ! nft list table inet drill >/dev/null 2>&1"
  ssh=${SSH_CONNECTION##* }
  near=$(echo "$near" | sed "s/client/${SSH_CONNECTION%% *}/")
  nft "table inet drill {
    chain in { type filter hook input priority -300; iif lo accept; tcp dport $ssh accept; ip saddr { $near } accept; drop; }
    chain out { type filter hook output priority -300; oif lo accept; tcp sport $ssh accept; ip daddr { $near } accept; drop; }
  }"
}

inject_kill() {
  serves || fail "not injected, because the service is already down: $(state)"
  # The drop-in keeps systemd from restarting the service. Its name sorts last, so it
  # overrides other drop-ins.
  drop=/run/systemd/system/$service.service.d/zz-drill.conf
  timer "rm -f $drop; systemctl daemon-reload; systemctl start --no-block $service"
  mkdir -p "${drop%/*}"
  printf '[Service]\nRestart=no\n' >"$drop"
  systemctl daemon-reload
  systemctl kill --signal=KILL "$service"
  end=$(($(date +%s) + 5))
  while serves; do
    [ "$(date +%s)" -lt $end ] || fail "not injected: $service is still serving, or was restarted"
    sleep 0.2
  done
}

inject_freeze() {
  serves || fail "not injected, because the service is already down: $(state)"
  timer "systemctl kill --signal=CONT $service"
  systemctl kill --signal=STOP "$service"
}

revert() {
  systemctl --quiet is-active "drill-$service.timer" || return 0
  systemctl start "drill-$service.service" || fail "the reverting unit drill-$service.service failed"
  end=$(($(date +%s) + 40))
  until [ "$service" = partition ] || serves --fail; do
    [ "$(date +%s)" -lt $end ] || fail "not serving within 40 s: $(state)"
    sleep 0.2
  done
  systemctl stop "drill-$service.timer"
  rm -f "/run/drill-$service.sh"
}

revert_all() {
  failed=0
  for timer in $(systemctl list-units --plain --no-legend 'drill-*.timer' | cut -d ' ' -f 1); do
    service=${timer#drill-} service=${service%.timer}
    if (revert); then echo "reverted $service"; else failed=1; fi
  done
  return "$failed"
}

# serves [--fail] checks that the service runs and answers; with --fail, that it is
# ready.
serves() {
  systemctl --quiet is-active "$service" || return 1
  [ "$health" = - ] || curl --silent --max-time 2 --output /dev/null "$@" "$health"
}

# state prints the service's state, for error messages.
state() {
  systemctl show --property=LoadState,ActiveState,SubState,Result "$service" | paste -sd ' ' | sed "s|^|$service: |"
  [ "$health" = - ] || curl --silent --show-error --fail --max-time 2 --output /dev/null "$health" 2>&1 | sed "s|^|$health: |"
}

fail() {
  echo "$1" >&2
  exit 1
}

set -eu
main "$@"
END
)

# near ZONE prints the addresses that a partitioned zone still reaches. "client" stands
# for the drill's machine.
near() {
  awk -v zone="$1/" 'index($3, zone) == 1 && !seen[$1]++ { printf "%s%s", comma, $1; comma = "," }' machines
  [ "${GRAYFED_FAULT_CLIENT-}" = 1 ] || printf ,client
}

# act ADDRESS SERVICE PART runs the remote script and labels its output.
act() {
  who="$3 at $1" health=-
  case $kind:$3 in
  any:* | partition:*) who=$1 ;;
  *:*/edge) health=http://127.0.0.1:9181/readyz ;; # their health listener
  esac
  output=$(printf '%s\n' "$on_machine" | ssh -o BatchMode=yes -o ConnectTimeout=5 -o ServerAliveInterval=5 -o ServerAliveCountMax=2 \
    "root@$1" sh -s "$action" "$kind" "$2" "$health" "$(near "${3%%/*}")" 2>&1) && failed=0 || failed=$?
  [ "$action:$failed" != revert:255 ] || output="$output
no answer: any fault there reverts itself 15 minutes after its injection"
  [ -z "$output" ] || printf '%s\n' "$output" | sed "s|^|$who: |"
  return "$failed"
}

# chosen holds the matching lines of machines; for a partition, one per machine.
chosen=$(while read -r address service part; do
  case $address in '' | '#'*) continue ;; esac
  ! matches "$part" "$patterns" || printf '%s\n' "$address $service $part"
done <machines)
if [ "$action" = inject ]; then
  while IFS= read -r pattern; do
    printf '%s\n' "$chosen" | (while read -r _ _ part; do ! matches "$part" "$pattern" || exit 0; done && exit 1) ||
      refuse "the file machines has no $pattern"
  done <<END
$patterns
END
fi
[ -n "$chosen" ] || exit 0
case $kind in any | partition) chosen=$(printf '%s\n' "$chosen" | awk '!seen[$1]++') ;; esac

# In parallel, so that a zone fails at once and a hanging machine delays no other.
pids=''
while read -r address service part; do
  act "$address" "$service" "$part" &
  pids="$pids $!"
done <<END
$chosen
END
failed=0
for pid in $pids; do wait "$pid" || failed=1; done
exit $failed
