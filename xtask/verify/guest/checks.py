"""The checks of guest.sh. They run as root in the guest, and start Tripod as its users do."""

import json
import os
import re
import subprocess
import unittest

MIB = 1 << 20
SCRIPT_SECONDS_MAX = 600
WAYS = ["steps", "call", "shared", "tmpfs", "children"]
# Before each script. `until_true` waits for a condition, and `group` prints the control group of a process.
PRELUDE = r"""
until_true() { for _ in $(seq 600); do eval "$1" && return; sleep 0.1; done; echo "never true: $1"; exit 1; }
group() { echo "/sys/fs/cgroup$(cut -d: -f3 /proc/$1/cgroup)"; }
map="tripod map --no-log --no-learn --progress none"
cd "$(mktemp -d)"
"""


def run(*words, script, seconds_max=SCRIPT_SECONDS_MAX):
    """The output of `script`, with its errors, when `words` start its shell."""
    with open("/run/script", "w") as file:
        file.write(PRELUDE + script)
    with open("/run/output", "w+") as output:
        # A file, because a daemon would keep a pipe open.
        subprocess.run(words, stdout=output, stderr=output, timeout=seconds_max, check=False)
        output.seek(0)
        return output.read()


def root(script):
    return run("bash", "/run/script", script=script)


def login(script, user="ann"):
    return run("runuser", "-l", user, "-c", "exec bash /run/script", script=script)


def terminal(script, *properties, seconds_max=SCRIPT_SECONDS_MAX):
    options = " ".join(f"-p {it}" for it in properties)
    shell = f"exec systemd-run -q --user --scope {options} bash /run/script"
    return run("runuser", "-l", "ann", "-c", shell, script=script, seconds_max=seconds_max)


def service(script, *properties):
    options = [f"--property={it}" for it in properties]
    return run("systemd-run", "-q", "--wait", "--pipe", *options, "bash", "/run/script", script=script)


def records(output):
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


def peaks_mib(output):
    return [it["memory_peak_bytes"] // MIB for it in records(output) if it.get("memory_peak_bytes")]


WHERE = "$map -q cat ::: /proc/self/cgroup; tripod share --no-learn -- cat /proc/self/cgroup"


class Places(unittest.TestCase):
    def assert_places(self, output, pattern):
        self.assertEqual(len(re.findall(f"^0::.*{pattern}$", output, re.MULTILINE)), 2, output)

    def test_a_login_and_a_terminal_get_a_scope(self):
        for caller in login, terminal:
            output = caller(WHERE + "; tripod doctor")
            self.assert_places(output, r"/app.slice/app-tripod.slice/tripod-[\d-]+.scope/tripod-run-\d+/1")
            self.assertIn("held by the kernel", output)

    def test_a_delegated_unit_is_used_and_restored(self):
        script = WHERE + "; echo left: $(ls $(group $$) | grep tripod) $(cat $(group $$)/cgroup.subtree_control)."
        for output in terminal(script, "Delegate=yes"), service(script, "Delegate=yes", "User=ben"):
            self.assert_places(output, r"/run-[\w-]+\.(scope|service)/tripod-run-\d+/1")
            self.assertIn("left: .", output)

    def test_a_container_without_systemd_is_used(self):
        inner = "mount -t tmpfs none /run/systemd; umount /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup"
        output = service(f"export map; exec unshare -Cm sh -c '{inner}; {WHERE}'", "Delegate=yes")
        self.assert_places(output, r"/tripod-run-\d+/1")

    def test_a_service_that_groups_would_harm_gets_none(self):
        for setting in "OOMPolicy=stop", "KillMode=process":
            output = service(WHERE + "; tripod doctor", "Delegate=yes", "User=ben", setting)
            self.assert_places(output, r"\.service")
            self.assertIn(setting, output)

    def test_commands_and_bystanders_see_the_limits_of_their_container(self):
        script = """limits='cd /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup); echo $(basename $PWD) $(cat memory.max cpu.max)'
            tripod share --no-learn -- sh -c "$limits; until [ -e $PWD/done ]; do sleep 0.1; done" >out &
            until_true '[ -s out ]'; cat out; sh -c "$limits"; touch done; wait
            echo left: $(cat $(group $$)/cgroup.subtree_control)."""
        output = service(script, "Delegate=yes", "MemoryMax=300M", "CPUQuota=150%")
        self.assertEqual(output.splitlines(), [f"{it} {300 * MIB} 150000 100000" for it in ("1", "tripod-leaf")] + ["left: ."])

    def test_a_login_gets_no_limit_for_tasks_that_it_did_not_have(self):
        self.assertEqual(login("""tripod share --no-learn -- sh -c 'cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/../../pids.max'"""), "max\n")

    def test_services_and_units_with_rules_are_not_left(self):
        self.assert_places(service(WHERE, "IPAddressDeny=any"), r"\.service")
        self.assert_places(terminal(WHERE, "TasksMax=200"), r"/run-[\w-]+\.scope")
        deny = "sudo systemctl set-property --runtime $(basename $(group $$)) IPAddressDeny=any\n"
        self.assert_places(login(deny + WHERE), r"/session-\w+\.scope")

    def test_a_scope_has_the_limits_and_the_slice_of_its_terminal(self):
        show = "d=$(group $(cat pid))/../..; echo $(cat $d/memory.max $d/pids.max) $(basename $(realpath $d/../../..))"
        script = f"tripod share -- sh -c 'echo $$ >pid; exec sleep 600' & until_true '[ -s pid ]'; {show}; kill $!"
        self.assertIn(f"{400 * MIB} 2000 work.slice", terminal(script, "MemoryMax=400M", "TasksMax=2000", "Slice=work.slice"))

    def test_a_terminal_with_rules_survives_a_command_beyond_its_memory_which_keeps_the_rules(self):
        script = """tripod share -- sh -c 'cd /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/../../..; echo $(cat cpu.max pids.max)'
            tripod share -- allocate call 300 1; $map --mem 1G allocate call 300 ::: 1; sleep 3; echo alive"""
        output = terminal(script, "MemoryMax=150M", "MemorySwapMax=0", "TasksMax=500", "CPUQuota=150%")
        self.assertRegex(output, "^150000 100000 500\n(.|\n)*lack of memory(.|\n)*alive")

    def test_the_scopes_of_a_terminal_share_its_limit(self):
        script = """for n in 1 2; do tripod share --mem 1M -- sh -c "echo \\$\\$ >pid$n; exec sleep 600" & done
            until_true '[ -s pid1 -a -s pid2 ]'; slice=$(realpath $(group $(cat pid1))/../../..)
            echo $(cat $slice/memory.max) $(ls $slice | grep -c scope); kill $(cat pid?)
            until_true '[ ! -e $slice ]'; echo gone"""
        self.assertIn(f"{200 * MIB} 2\n", output := terminal(script, "MemoryMax=200M"))
        self.assertIn("gone", output)

    def test_a_build_keeps_to_the_limit_of_the_terminal_that_it_has_left(self):
        script = "seq 4 | tripod share -- xargs -P 4 -I{} allocate steps 140 1; echo ended with $?"
        output = terminal(script, "MemoryMax=330M", "MemorySwapMax=0")
        self.assertRegex(output, r"slowed the build to fit into 2\d\d MiB.*\nended with 0")

    def test_commands_run_while_the_manager_does_not_answer(self):
        script = "manager=$(pgrep -u ann -x systemd); kill -STOP $manager; timeout -s KILL 60 bash -c '{}'; kill -CONT $manager"
        for caller in login, terminal:
            self.assert_places(caller("export map; " + script.format(WHERE)), r"/(session|run)-[\w-]+\.scope")

    def test_commands_end_with_their_terminal(self):
        for verb in "$map 'echo $$ >pid; exec sleep {}' ::: 600", "tripod share -- sh -c 'echo $$ >pid; exec sleep 600'":
            output = login(f"""systemd-run -q --user --scope {verb} &
                until_true '[ -s pid ]'; echo 1 >$(group $!)/cgroup.kill
                until_true '[ ! -e /proc/$(cat pid) ]'
                until_true '! systemctl --user list-units --plain | grep -q ^tripod-'; echo gone""")
            self.assertIn("gone", output)

    def test_a_daemon_outlives_its_command_and_keeps_the_login_alive(self):
        output = login("""tripod share -- setsid -f sh -c 'echo $$ >/tmp/daemon; exec sleep 600'
            until_true '[ -s /tmp/daemon ]'; group $$; group $(cat /tmp/daemon)""", user="ben")
        session, place = output.split()
        self.assertRegex(place, "tripod-leaf$")
        output = root(f"""sleep 15; kill $(cat /tmp/daemon) && echo alive; until_true '[ ! -e {session} ]'; echo closed""")
        self.assertEqual(output.split(), ["alive", "closed"])


class Counting(unittest.TestCase):
    def test_every_way_to_allocate_counts(self):
        output = login(f"$map --json -k -j 2 allocate {{}} 40 3 ::: {' '.join(WAYS)}")
        self.assertEqual([38 <= peak <= 52 for peak in peaks_mib(output)[:5]], [True] * 5, output)

    def test_a_command_that_moves_to_a_scope_of_its_own_counts(self):
        output = terminal("$map --json systemd-run -q --user --scope allocate steps {} 3 ::: 60")
        self.assertGreaterEqual(peaks_mib(output)[0], 60, output)

    def test_a_mapped_file_that_is_read_again_and_again_may_exceed_the_cap(self):
        output = login("""dd if=/dev/zero of=~/large bs=1M count=90 oflag=direct status=none; cat >reader <<'END'
import mmap, os, sys
pages = mmap.mmap(os.open(sys.argv[1], os.O_RDONLY), 0, prot=mmap.PROT_READ)
for _ in range(100):
    pages[::4096]
    if int(open("/proc/self/statm").read().split()[1]) >= len(pages) // 4096:
        sys.exit(print("all resident"))
END
            $map -q --mem 50M python3 reader ::: ~/large; rm ~/large""")
        self.assertIn("all resident", output)

    def test_files_that_are_left_in_a_tmpfs_are_named(self):
        output = login("$map -j 1 --mem 60M 'head -c 30M /dev/zero >/dev/shm/left{}' ::: 1 2 3; rm /dev/shm/left?")
        self.assertRegex(output, "have left .* of files in a tmpfs(.|\n)*3 succeeded")

    def test_processes_that_proc_hides_count(self):
        root("mount -o remount,hidepid=2 /proc")
        self.addCleanup(root, "mount -o remount,hidepid=0 /proc")
        output = login("""tripod share -- sudo sh -c 'allocate steps 60 600 & echo $! >pid; wait' &
            used() { tripod share ls --json | grep -om1 '"used_bytes":[0-9]*' | cut -d: -f2; }
            until_true '(( $(used) >> 20 >= 60 ))'; sudo kill $(cat pid); wait; echo counted""")
        self.assertIn("counted", output)


class Enforcement(unittest.TestCase):
    def test_a_paused_command_is_stopped_and_goes_to_swap(self):
        root("modprobe zram; echo 512M >/sys/block/zram0/disksize; mkswap -q /dev/zram0; swapon /dev/zram0")
        self.addCleanup(root, "swapoff /dev/zram0")
        output = login("""export TRIPOD_SHARE_MEM=200M
            tripod share --mem 130M -- sh -c 'touch up; until [ -e done ]; do :; done' &
            until_true '[ -e up ]'
            tripod share --mem 20M -- sh -c 'echo $$ >pid; exec allocate steps 150 0' & until_true '[ -s pid ]'
            g=$(group $(cat pid))
            until_true '[[ $(ps -o state= $(cat pid)) = T ]] && (( $(cat $g/memory.swap.current) >> 20 >= 30 ))'
            touch done; wait $!; echo ended with $?""")
        self.assertIn("ended with 0", output)

    def test_swap_counts_at_a_limit_only_if_the_swappiness_lets_the_kernel_use_it(self):
        root("modprobe zram; echo 512M >/sys/block/zram0/disksize; mkswap -q /dev/zram0; swapon /dev/zram0")
        self.addCleanup(root, "swapoff /dev/zram0; sysctl vm.swappiness=60")
        script = """allocate steps 250 0; echo alone: $?
            tripod doctor | grep 'slow a command'
            $map -q -j 3 allocate steps 80 1 ::: a b c; echo map: $?"""
        for swappiness, alone, pauses in (60, 0, "move its memory to swap"), (0, 137, "free no memory"):
            root(f"sysctl vm.swappiness={swappiness}")
            output = terminal(script, "MemoryMax=200M", "OOMPolicy=continue")
            self.assertRegex(output, f"alone: {alone}\n.*{pauses}.*\n(.|\n)*map: 0")

    def test_a_command_that_the_kernel_kills_is_named_and_runs_again_if_it_may(self):
        command = "sh -c '[ -e pid ] || { echo $$ >pid; exec allocate steps 60 600; }'"
        strike = "until_true '[ -s pid ] && (( $(cat $(group $(cat pid))/memory.current) >> 20 >= 60 ))'"
        strike += "; echo f | sudo tee /proc/sysrq-trigger >/dev/null; wait $!; echo ended with $?"
        for cgroups in "true", "false":
            for verb, expected in [
                (f"$map -j 1 {command} ::: 1", "1 killed for memory and rerun\nended with 0"),
                (f"tripod share --no-learn --mem 100M --rerun -- {command}", "it will run again\nended with 0"),
                (f"tripod share --no-learn -- {command}", "for lack of memory(.|\n)*ended with 137"),
            ]:
                self.assertRegex(login(f"TRIPOD_SHARE_CGROUPS={cgroups} {verb} &\n{strike}"), expected)

    def test_three_times_the_budget_kills_only_commands_and_the_peak_stays_within_it(self):
        # The sizes are unknown to a run. `share` may not kill, so it holds its budget only by sizes that it knows.
        starts = {
            "map": "$map -q --mem 60M -j 6 sh job ::: $six",
            "run": """for n in $six; do printf '[task.t%s]\\ncommand = "sh job"\\n' $n; done >tasks.toml
                tripod run -q --no-log --no-learn --mem 60M -j 6 tasks.toml""",
            "serve": """export TRIPOD_URL=unix:$PWD/socket; tripod serve tasks --mem 60M -j 6 --listen 127.0.0.1:0 --socket socket 2>log &
                until_true 'tripod ls >/dev/null 2>&1'; tripod wait $(for n in $six; do tripod add --rerun -- sh job; done)
                code=$?; kill $!; wait; (exit $code)""",
            "share": "for n in $six; do TRIPOD_SHARE_MEM=60M tripod share -q --mem 34M -- sh job || touch failed & done; wait; [ ! -e failed ]",
        }
        root("dmesg --clear")
        for number in range(int(os.environ["ROUNDS"])):
            (verb, start), way = list(starts.items())[number % len(starts)], WAYS[number % len(WAYS)]
            # The callers of `share` have no common group below their slice, which holds Tripod's processes too.
            above = "../../.." if verb == "share" else ".."
            peak = f"cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/{above}/memory.peak >>peaks"
            script = f"six=$(seq 6); echo 'allocate {way} 27 0.2 && {peak}' >job\n{start}\necho ended with $?; echo peaks: $(cat peaks); rm -rf tasks"
            output = terminal(script, "MemoryMax=110M")
            self.assertIn("ended with 0", output, f"{verb}, {way}")
            peaks = [int(it) for it in output.partition("peaks:")[2].split()]
            self.assertEqual(len(peaks), 6, f"{verb}, {way}: {output}")
            self.assertLessEqual(max(peaks), 60 * MIB, f"{verb}, {way}")
        victims = re.findall(r"Killed process \d+ \((\S+)\)", root("dmesg"))
        self.assertLessEqual(set(victims), {"allocate", "bash", "sh"})


class NoHarm(unittest.TestCase):
    LIMITED = ("User=ben", "MemoryMax=150M", "MemorySwapMax=0")
    # As in Kubernetes: Tripod can make no groups, and one kill by the kernel ends everything.
    POD = (*LIMITED, "OOMPolicy=kill")
    DELEGATED = (*LIMITED, "OOMPolicy=continue", "Delegate=yes")
    WITHOUT_GROUPS = (*LIMITED, "OOMPolicy=continue")

    def test_a_command_that_is_too_large_fails_alone(self):
        self.assertEqual(service("cat $(group $$)/memory.oom.group", *self.POD), "1\n")
        script = "$map -j 2 'allocate steps {} 1 && touch {}' ::: 20 400 21 22; echo ended with $?, done: *"
        for unit in self.POD, self.DELEGATED, self.WITHOUT_GROUPS:
            with self.subTest(unit):
                self.assertIn("ended with 1, done: 20 21 22\n", service(script, *unit))

    def test_a_pipeline_whose_sort_is_killed_does_not_succeed(self):
        root("yes $(printf %0999d 1) | head -n 200000 >/var/tmp/lines")
        self.addCleanup(os.remove, "/var/tmp/lines")
        script = "$map 'sort -S 1G {} | uniq >out' ::: /var/tmp/lines; echo ended with $?"
        for unit in self.POD, self.DELEGATED, self.WITHOUT_GROUPS:
            with self.subTest(unit):
                self.assertRegex(service(script, *unit), "memory(.|\n)*ended with 1\n")

    def compare_real_programs(self, container):
        # These programs have small inputs, which suits the slow emulated disk.
        options = "--programs jq zstd --factors 1.5 --orders falling --no-xargs --user ben --show-logs"
        options += f" --container {container} --cache /var/tmp/real-programs"
        print()
        comparison = subprocess.run(f"xtask/verify/real_programs/compare.py tripod {options}".split(), cwd="/usr/local/bin", check=False)
        self.assertEqual(comparison.returncode, 0)

    def test_real_programs_with_delegated_groups(self):
        self.compare_real_programs("delegated")

    def test_real_programs_in_a_pod(self):
        self.compare_real_programs("pod")


class Speed(unittest.TestCase):
    def test_commands_of_mixed_sizes_each_run_once(self):
        # The times beside xargs are only printed.
        for program in "sort", "json":
            options = f"--only {program} --count 12 --rounds 5"
            script = f"python3 /usr/local/bin/mixed/compare.py /usr/local/bin/tripod {options} && echo held"
            # This script makes over twenty runs, so it has only the deadline that guest.sh sets for the machine.
            output = terminal(script, seconds_max=None)
            print("\n" + output.removesuffix("held\n"))
            self.assertRegex(output, "held\n$")


class Desktop(unittest.TestCase):
    """A small program stands for the desktop, and reports how long its frames take. Times are only printed."""

    def beside_desktop(self, title, script):
        output = login(f"""systemd-run -q --user --scope desktop & desktop=$!; until_true '[ -e shown ]'
            tab() {{ systemd-run -q --user --scope timeout -s KILL 200 "$@"; }}
            ( {script} ); kill $desktop; wait $desktop""")
        frames = re.search("frames .*", output)
        print(f"\n    {title}: {frames[0] if frames else 'the desktop was killed'}; {output.count('exit 0')} succeeded")
        return output

    def test_terminals_of_different_programs_and_a_login_have_one_ceiling(self):
        outputs = [login("tripod doctor"), terminal("tripod doctor", "Slice=app-other.slice"), terminal("tripod doctor", "MemoryMax=8G")]
        for output in outputs:
            self.assertRegex(output, r"ceiling +1\.[0-3]\d* GiB for all callers .*/app.slice/app-tripod.slice/memory.max")

    def test_the_kernel_holds_the_ceiling_while_tripod_is_stopped(self):
        output = self.beside_desktop("a runaway, ceiling only", """tab tripod share -- sh -c '
            kill -STOP $PPID; echo 1000 >/proc/self/oom_score_adj; allocate steps 3000 0; echo exit $?; kill -CONT $PPID'""")
        self.assertRegex(output, "exit 137(.|\n)*frames")
        self.assertIn("app-tripod.slice,", re.findall("oom-kill:.*", root("dmesg"))[-1])

    def test_a_runaway_is_ended(self):
        runaway = "allocate steps 3000 0; echo exit $?"
        self.beside_desktop("at rest", "sleep 5")
        self.beside_desktop("a runaway, without Tripod", f"tab {runaway}")
        for cgroups in "true", "false":
            output = self.beside_desktop(f"a runaway, cgroups={cgroups}", f"TRIPOD_SHARE_CGROUPS={cgroups} tab tripod share --no-learn -- {runaway}")
            self.assertRegex(output, "whole budget(.|\n)*killed the command for lack of memory(.|\n)*exit 137(.|\n)*frames")

    def test_a_command_may_use_the_swap_and_is_ended_when_that_is_full(self):
        root("modprobe zram; echo 512M >/sys/block/zram0/disksize; mkswap -q /dev/zram0; swapon /dev/zram0")
        self.addCleanup(root, "swapoff /dev/zram0; echo 1 >/sys/block/zram0/reset")
        for cgroups in "true", "false":
            share = f"TRIPOD_SHARE_CGROUPS={cgroups} tab tripod share --no-learn --"
            script = f"for mib in 1450 3000; do {share} allocate steps $mib 0; echo exit $?; done"
            output = self.beside_desktop(f"with swap, cgroups={cgroups}", script)
            self.assertRegex(output, "exit 0(.|\n)*lack of memory(.|\n)*exit 137(.|\n)*frames")

    def test_eight_callers_that_exceed_the_machine_all_succeed(self):
        eight = "for n in $(seq 8); do (tab {} allocate steps 400 3; echo exit $?) & done; wait"
        self.beside_desktop("eight, without Tripod", eight.format(""))
        for cgroups in "true", "false":
            output = self.beside_desktop(f"eight, cgroups={cgroups}", f"export TRIPOD_SHARE_CGROUPS={cgroups}; " + eight.format("tripod share --no-learn --"))
            self.assertEqual((output.count("exit 0"), output.count("frames")), (8, 1), output)

    def test_the_limit_of_a_command_holds_however_it_allocates(self):
        for way in WAYS:
            self.assertRegex(terminal(f"tripod share --max-mem 50M -- allocate {way} 200 5; echo exit $?"), "--max-mem 50 MiB(.|\n)*exit 137")


class Signals(unittest.TestCase):
    def test_a_suspended_run_is_stopped_and_goes_on(self):
        output = login("""$map -q 'echo $$ >pid; until [ -e {} ]; do sleep 0.1; done' ::: done & run=$!
            until_true '[ -s pid ]'; kill -TSTP $run; until_true '[[ $(ps -o state= $(cat pid)) = T ]]'
            until_true '[[ $(ps -o state= $run) = T ]]'; touch done; kill -CONT $run
            until_true '[ ! -e /proc/$(cat pid) ]'; wait $run; echo ended with $?""")
        self.assertIn("ended with 0", output)

    def test_no_process_is_left_however_a_run_ends(self):
        tree = "(env -i setsid sleep 601 &); sleep 601 | sleep 601 & echo $PPID >runner; sleep {}"
        for option, end in [("", "kill -9 $!"), ("", "kill -9 $(cat runner)"), ("", "kill $!"), ("--timeout 3s", ":")]:
            output = login(f"""$map -q {option} '{tree}' ::: 601 &
                until_true '[ -s runner ]'; {end}; until_true '! pgrep -x sleep -a | grep -q 601'
                until_true '! systemctl --user list-units --plain | grep -q ^tripod-'; echo gone""")
            self.assertIn("gone", output, end)

    def test_a_paused_command_can_clean_up_and_its_shell_and_daemon_see_no_pause(self):
        script = "trap 'echo cleaned; exit 9' TERM; echo $$ >pid; setsid -f sh -c 'echo $$ >daemon; exec sleep 600'"
        output = login(f"""export TRIPOD_SHARE_MEM=200M; cat >script <<'END'
{script}; set -m; allocate steps 150 600 & echo $! >job; wait $!; echo saw $?
END
            tripod share --mem 130M -- sh -c 'touch up; until [ -e done ]; do :; done' & until_true '[ -e up ]'
            tripod share --mem 20M -- bash script & until_true '[ -s daemon ]'
            until_true '[[ $(ps -o state= $(cat job)) = T ]]'; echo daemon: $(ps -o state= $(cat daemon))
            kill $!; wait $!; echo ended with $?; kill $(cat daemon job); touch done; wait""")
        self.assertRegex(output, "daemon: S\n(.|\n)*cleaned\n(.|\n)*ended with 9")
        self.assertNotIn("saw", output)

    def test_a_paused_process_goes_on_when_its_callers_are_killed_at_once(self):
        output = login("""export TRIPOD_SHARE_MEM=160M TRIPOD_SHARE_DIR=$PWD/ledger
            tripod share --mem 130M -- sh -c 'touch up; until [ -e done ]; do :; done' & until_true '[ -e up ]'
            setsid tripod share --mem 20M -- sh -c 'setsid allocate steps 100 600 & echo $! >pid; wait' & until_true '[ -s pid ]'
            until_true '[[ $(ps -o state= $(cat pid)) = T ]]'; kill -STOP -- -$!; kill -9 -- -$!
            until_true '[[ $(ps -o state= $(cat pid)) != T ]]'; kill $(cat pid) && echo continued; touch done; wait""")
        self.assertIn("continued", output)

    def test_the_next_caller_lifts_the_limit_of_a_command_whose_callers_were_killed(self):
        output = login("""tripod share -- sh -c 'echo $PPID >watcher; sleep 600 & echo $! >pid; wait' &
            until_true '[ -s pid ]'; kill -STOP $! $(cat watcher); echo 1G >$(group $(cat pid))/memory.high
            kill -9 $! $(cat watcher); until_true '[ ! -e /proc/$(cat watcher) ]'; tripod share --no-learn -- true
            echo limit: $(cat $(group $(cat pid))/memory.high); kill $(cat pid)""")
        self.assertIn("limit: max", output)

    def test_a_nested_run_counts_for_its_command_and_too_few_groups_are_no_failure(self):
        output = login("$map --json 'tripod map -q --no-log -j 2 allocate steps 40 ::: 4 4; : {}' ::: 1")
        self.assertGreaterEqual(peaks_mib(output)[0], 80, output)
        script = "for most in 1 2 3; do echo $most >$(group $$)/cgroup.max.descendants; $map -q -j 2 sleep ::: 1 1; echo $?; done"
        self.assertEqual(service(script, "Delegate=yes").split(), ["0"] * 3)


class Server(unittest.TestCase):
    def test_the_service_survives_a_kill_by_the_kernel_and_names_a_closed_directory(self):
        self.addCleanup(root, "systemctl stop tripod")
        output = root("""cp /usr/local/bin/tripod.service /etc/systemd/system; systemctl daemon-reload; systemctl start tripod
            export TRIPOD_URL=unix:/run/tripod/tripod.sock
            cd /root; tripod add --wait -- true
            cd /; tripod add --wait -- cat /proc/self/cgroup; tripod log 2
            tripod add --rerun -- allocate steps 60 600
            until_true 'first=$(pgrep -x allocate) && (( $(ps -o rss= $first) >> 10 >= 60 ))'; echo f >/proc/sysrq-trigger
            until_true '[ "$(pgrep -x allocate | grep -vx $first)" ]'; systemctl show -p NRestarts tripod""")
        self.assertRegex(output, r"cannot start in /root(.|\n)*/tripod.service/tripod-run-\d+/1(.|\n)*NRestarts=0")

    def test_the_kernel_holds_a_warm_process_to_the_budget_and_its_neighbour_lives(self):
        output = login(r"""tripod serve tasks --listen 127.0.0.1:0 2>/dev/null & until_true 'tripod ls >/dev/null 2>&1'
            echo '{"ready": {"queues": ["default"], "kinds": ["default"]}}' >ready; echo '{"complete": {}}' >complete
            tripod work --no-learn -j 2 --mem 200M -- sh -c 'cat ready >&0; while read -r task; do
                task=${task#*payload???}; eval "${task%%\"*}" || exit; cat complete >&0; done' 2>log &
            add() { tripod add --attempts 1 --json-payload "\"$1\""; }
            add 'cat /proc/self/cgroup; mkfifo grown; touch begun; cat grown'; until_true '[ -e begun ]'
            add 'allocate call 150 3 && echo >grown'; tripod wait 1 2 && echo both have ended
            add 'allocate call 1000 1'; tripod wait 3; kill $!; wait $!; kill %1; wait; cat log""")
        self.assertEqual(len(re.findall(r"^0::.*/tripod-run-\d+/", output, re.MULTILINE)), 1, output)
        self.assertRegex(output, r"both have ended(.|\n)* (19|2\d)\d MiB,? running alone")

    def test_a_client_without_a_login_finds_the_server_of_its_user(self):
        output = login("""tripod serve tasks --listen 127.0.0.1:0 2>/dev/null & until_true 'tripod ls >/dev/null 2>&1'
            env -i PATH=$PATH tripod add --wait -- echo found; tripod log 1; kill $!; wait""")
        self.assertIn("found\n", output)


unittest.main(verbosity=2)
