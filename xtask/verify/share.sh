#!/usr/bin/env bash
# Ten builds and test runs that want 6 GiB start at once, each in a terminal of its own, in a control group of 2 GiB:
# without tripod, under `tripod share` (unknown, then learned), and in the orders that one would try by hand.
#
#   xtask/verify/share.sh TRIPOD [ROUNDS]
#
# Needs root, g++, make, cargo and python3, and takes 7 to 15 minutes.
# It fails if nothing is killed without tripod, or if under it a command fails or the memory exceeds the budget. Times
# are only printed.
set -euo pipefail
tripod="$(realpath "$1")" rounds="${2:-1}"
control_groups="$(dirname "$(realpath "${BASH_SOURCE[0]}")")/control_groups.py"
group="$("$control_groups" create)"
folder="$(mktemp -d)"
trap '"$control_groups" remove "$group"; rm -rf "$folder"' EXIT
"$control_groups" limit "$group" $((2 << 30))
export TRIPOD_SHARE_DIR="$folder/ledger" XDG_DATA_HOME="$folder/data" XDG_STATE_HOME="$folder/state" XDG_CONFIG_HOME="$folder/config"
cd "$folder"

# Each project is a directory with a file `command`.
cpp_project() {
    mkdir "$1"
    for unit in a b; do
        python3 - >"$1/$unit.cpp" <<'END'
print("#include <bits/stdc++.h>\ntemplate<int N> struct Key { int n; auto operator<=>(const Key&) const = default; };")
for n in range(25):
    print(f"int f{n}(int x) {{ std::map<Key<{n}>, std::vector<Key<{n}>>> m; m[{{x}}].push_back({{x}}); return m.size(); }}")
END
    done
    printf 'CXXFLAGS = -std=c++20 -g\nall: a.o b.o\n' >"$1/Makefile"
    echo 'make -B -s -j 2' >"$1/command"
}

rust_project() {
    mkdir -p "$1/src"
    printf '[package]\nname = "records"\nedition = "2024"\n[profile.test]\nincremental = false\n' >"$1/Cargo.toml"
    python3 - >"$1/src/lib.rs" <<'END'
for n in range(1500):
    print(f"#[derive(Debug, Default, Clone, PartialEq, PartialOrd, Hash)] pub struct R{n} {{ a: u32, b: String, c: Vec<u8> }}")
    print(f"#[test] fn r{n}() {{ assert_eq!(R{n}::default().clone(), R{n}::default()); }}")
END
    echo 'cargo test -q --lib --offline' >"$1/command"
}

python_project() {
    mkdir "$1"
    cat >"$1/test_index.py" <<'END'
import json, unittest

class Index(unittest.TestCase):
    def test_every_record_is_found(self):
        records = [json.loads('{"id": %d, "name": "user %d"}' % (n, n)) for n in range(1_400_000)]
        index = {record["name"]: record for record in records}
        self.assertTrue(all(index[record["name"]] is record for record in records))
END
    echo 'python3 -m unittest -q' >"$1/command"
}

# The longest first.
projects=(rust1 rust2 rust3 cpp1 cpp2 cpp3 python1 python2 python3 python4)
for project in "${projects[@]}"; do
    "${project%?}_project" "$project"
done

anonymous_mib() { awk '$1 == "anon" || $1 == "total_rss" { print int($2 / 1048576) }' "$group/memory.stat"; }

# Runs all projects, so many at once and with these words in front. Sets `failed`, `peak_mib` and `seconds`.
# What has not ended after 150 seconds has failed.
contest() {
    local title="$1" at_once="$2" before="$3" begin="$EPOCHREALTIME" deadline=$((SECONDS + 150)) runner now end
    touch "${projects[@]/%//failed}"
    touch ./*/src/lib.rs
    (
        echo "$BASHPID" >"$group/cgroup.procs"
        # The shell of each terminal expands these.
        # shellcheck disable=SC2016
        printf '%s\n' "${projects[@]}" | BEFORE="$before" xargs -P "$at_once" -I {} \
            sh -c 'cd {} && script -qec "$BEFORE $(cat command)" output </dev/null >/dev/null && rm failed'
    ) &
    runner=$! peak_mib=0
    # A group at its limit may page its programs in and out for hours before the kernel kills one.
    while kill -0 "$runner" 2>/dev/null && ((SECONDS < deadline)); do
        now="$(anonymous_mib)"
        ((now <= peak_mib)) || peak_mib="$now"
        sleep 0.05
    done
    end="$EPOCHREALTIME"
    "$control_groups" kill "$group"
    failed="$(find . -maxdepth 2 -name failed | wc -l)"
    seconds="$(awk "BEGIN { printf \"%.1f\", ${end/,/.} - ${begin/,/.} }")"
    printf '%-28s %6s s, peak %4d MiB, %2d failed, %d paused\n' \
        "$title" "$seconds" "$peak_mib" "$failed" "$(cat ./*/output | grep -c 'tripod: paused' || true)"
}

fail() {
    echo "share.sh: $1" >&2
    exit 1
}

shared() {
    contest "tripod share, $1" 10 "$tripod share $2 --"
    ((failed == 0)) || fail "$(tail -n 5 "$(dirname "$(find . -maxdepth 2 -name failed | head -n 1)")/output")"
    ((peak_mib <= 2048 * 80 / 100)) || fail "the budget was exceeded"
}

contest "all at once" 10 ""
((failed > 0)) || fail "the commands fit without tripod, so this shows nothing"
shared "first run" --json
peaks="$(sed -n 's/.*"memory_peak_bytes":\([0-9]*\).*/\1/p' ./*/output)"
awk '{ sum += $1; all = all " " int($1 / 1048576) } END { printf "they want %.1f GiB; in MiB:%s\n", sum / 2^30, all }' <<<"$peaks"

# An order by hand that has failed once is out. Each line of `times.txt` is a round: the best by hand, unknown, learned.
by_hand=(2 3)
for ((round = 0; round < rounds; round++)); do
    survivors=() survivors_seconds=()
    for at_once in "${by_hand[@]}"; do
        contest "by hand, $at_once at once" "$at_once" ""
        ((failed > 0)) || survivors+=("$at_once") survivors_seconds+=("$seconds")
    done
    by_hand=("${survivors[@]}")
    ((${#by_hand[@]})) || fail "no order by hand fits, so there is nothing to compare with"
    best="$(printf '%s\n' "${survivors_seconds[@]}" | LC_ALL=C sort -n | head -n 1)"
    shared "unknown" --no-learn
    unknown="$seconds"
    shared "learned" ""
    echo "$best $unknown $seconds" >>times.txt
done
python3 - <<'END'
from statistics import median

rounds = [[float(word) for word in line.split()] for line in open("times.txt")]
for column, name in enumerate(["unknown", "learned"], 1):
    ratios = [times[column] / times[0] for times in rounds]
    print(f"{name} / the best by hand: {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
END
