//! What is compared. A line is a script of bash; `$TRIPOD` is the binary and `$BENCH` this program.

use clap::ValueEnum;

use crate::series::Series;
use crate::target::Target;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Case {
    Ssh,
    Steps,
    Array,
    Indexed,
    Mixed,
    Far,
    Output,
    Thousand,
}

pub(super) struct Plan {
    pub(super) title: &'static str,
    pub(super) engine: &'static str,
    pub(super) setup: &'static str,
    pub(super) lines: &'static [Line],
    pub(super) targets: fn(&[Series]) -> Vec<Target>,
}

#[derive(Clone, Copy)]
pub(super) struct Line {
    pub(super) name: &'static str,
    pub(super) figure: Figure,
    pub(super) script: &'static str,
}

#[derive(Clone, Copy)]
pub(super) enum Figure {
    Seconds,
    /// The processor time of all processes on all machines, divided by this number of commands.
    ProcessorMsEach(u32),
    /// The last line of the output.
    Printed,
}

const fn line(name: &'static str, figure: Figure, script: &'static str) -> Line {
    Line { name, figure, script }
}

impl Case {
    pub(super) fn plan(self) -> Plan {
        match self {
            Self::Ssh => SSH,
            Self::Steps => STEPS,
            Self::Array => ARRAY,
            Self::Indexed => INDEXED,
            Self::Mixed => MIXED,
            Self::Far => FAR,
            Self::Output => OUTPUT,
            Self::Thousand => THOUSAND,
        }
    }
}

const LOCAL: Line =
    line("tripod map", Figure::ProcessorMsEach(2000), "seq 2000 | $TRIPOD map -q -j 6 true");

/// Tripod's figure includes its logins. Those of HyperQueue, Ray and Dask leave out the start of
/// their clusters.
const SSH: Plan = Plan {
    title: "2,000 x `true` on three hosts (parallel: 200): ms of processor time per command",
    engine: "with-sshd",
    setup: "",
    lines: &[
        line(
            "tripod map --on ssh",
            Figure::ProcessorMsEach(2000),
            "seq 2000 | $TRIPOD map -q -j 2 --on ssh://a,b,c true",
        ),
        LOCAL,
        line("HyperQueue", Figure::Printed, "python3 $RIVALS hyperqueue 2000"),
        line("Ray", Figure::Printed, "python3 $RIVALS ray 2000"),
        line("Dask", Figure::Printed, "python3 $RIVALS dask 2000"),
        line(
            "parallel -M -S",
            Figure::ProcessorMsEach(200),
            "seq 200 | parallel -M -S 2/a,2/b,2/c true",
        ),
    ],
    targets: |it| {
        let rivals = [
            ("a local run", 1.5),
            ("HyperQueue", 1.0),
            ("Ray", 1.0),
            ("Dask", 1.0),
            ("parallel -M -S", 1.0),
        ];
        let target = |((name, limit), rival): ((&str, f64), &Series)| {
            Target::at_most(format!("ssh: processor time of {name}"), it[0].over(rival), limit)
        };
        rivals.into_iter().zip(&it[1..]).map(target).collect()
    },
};

const STEPS: Plan = Plan {
    title: "2,000 x `true` in an allocation of three nodes (srun: 200): ms of processor time per command",
    engine: "with-slurm",
    setup: "",
    lines: &[
        line(
            "tripod map --on slurm",
            Figure::ProcessorMsEach(2000),
            "seq 2000 | salloc -Q -N 3 --exclusive $TRIPOD map -q --on slurm true",
        ),
        LOCAL,
        line(
            "srun steps",
            Figure::ProcessorMsEach(200),
            "seq 200 | salloc -Q -N 3 -n 6 xargs -P 6 -n 1 srun -Q -N 1 -n 1 --exact true",
        ),
    ],
    targets: |it| {
        vec![
            Target::at_most("Slurm: processor time of a local run", it[0].over(&it[1]), 1.5),
            Target::at_most("Slurm: processor time of srun steps", it[0].over(&it[2]), 1.0),
        ]
    },
};

const ARRAY: Plan = Plan {
    title: "200 x `true` from a login node: s",
    engine: "with-slurm",
    setup: "",
    lines: &[
        line("tripod map --on slurm", Figure::Seconds, "seq 200 | $TRIPOD map -q --on slurm true"),
        // `sbatch --wait` looks only every 32 seconds.
        line(
            "job array",
            Figure::Seconds,
            r#"sbatch -Q --array 1-200 -o /dev/null --wrap true; while [ "$(squeue -h)" ]; do sleep 0.2; done"#,
        ),
    ],
    targets: |it| vec![Target::at_most("elapsed time of a job array", it[0].over(&it[1]), 1.0)],
};

const INDEXED: Plan = Plan {
    title: "200 x `true` on Kubernetes, without containers: s",
    engine: "with-kubernetes",
    setup: r#"echo '{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "indexed-"},
        "spec": {"completionMode": "Indexed", "completions": 200, "parallelism": 6, "template": {"spec":
        {"restartPolicy": "Never", "containers": [{"name": "true", "image": "tools", "command": ["true"]}]}}}}' > job"#,
    lines: &[
        line(
            "tripod map --on k8s",
            Figure::Seconds,
            "seq 200 | $TRIPOD map -q --on k8s --image tools --worker-mem 1G true",
        ),
        line(
            "Indexed Job",
            Figure::Seconds,
            "kubectl wait --for condition=complete --timeout 10m $(kubectl create -f job -o name)",
        ),
    ],
    targets: |it| vec![Target::at_most("elapsed time of an Indexed Job", it[0].over(&it[1]), 1.0)],
};

/// A command holds 200 times the size of its file for a second. Three large ones exceed a host's
/// 500 MiB.
const MIXED: Plan = Plan {
    title: "90 sleeping commands of 20 MiB, every tenth of 200 MiB, on three hosts of 500 MiB; second run: s",
    engine: "with-sshd",
    setup: r#"mkdir in; for n in $(seq 10 99); do truncate -s $((n % 10 ? 100 : 1000))K in/$n; done
        printf '#!/bin/sh\ndd if=/dev/zero bs=$((200 * $(wc -c < $1))) count=1 2> /dev/null | { head -c 1 > /dev/null; sleep 1; }' > hold
        chmod +x hold; $TRIPOD map -q -j 32 --mem 500M --on ssh://a,b,c ./hold ::: in/*"#,
    lines: &[
        line(
            "tripod map --on ssh",
            Figure::Seconds,
            "$TRIPOD map -q -j 32 --mem 500M --on ssh://a,b,c ./hold ::: in/*",
        ),
        line(
            "parallel -M -S -j 2",
            Figure::Seconds,
            "parallel -M -S 2/a,2/b,2/c --wd $PWD ./hold ::: in/*",
        ),
    ],
    targets: |it| {
        vec![Target::at_most("mixed sizes: elapsed time of parallel -S", it[0].over(&it[1]), 1.0)]
    },
};

const FAR: Plan = Plan {
    title: "1,000 commands of 10 ms in two jobs, 50 ms away: share of the time from the first start to the last end in which they run",
    engine: "with-sshd",
    setup: "",
    lines: &[line(
        "tripod map",
        Figure::Printed,
        r#"printf '0.01\n%.0s' {1..1000} | $TRIPOD map -q -j 2 --joblog log --on "exec:$BENCH alone fleet far 100 --" sleep
        awk 'NR > 1 { busy += $4; if (!first || $3 < first) first = $3; if ($3 + $4 > last) last = $3 + $4 }
            END { print busy / 2 / (last - first) }' log"#,
    )],
    targets: |it| vec![Target::at_least("50 ms away: share of busy time", it[0].clone(), 0.9)],
};

/// Neither stores the output.
const OUTPUT: Plan = Plan {
    title: "1 GB of output from one command: s",
    engine: "with-sshd",
    setup: "",
    lines: &[
        line(
            "tripod map -u --on ssh",
            Figure::Seconds,
            "[ $($TRIPOD map -qu --no-log --on ssh://a head -c {} /dev/zero ::: 1000000000 | wc -c) = 1000000000 ]",
        ),
        line(
            "ssh",
            Figure::Seconds,
            "[ $(ssh a head -c 1000000000 /dev/zero | wc -c) = 1000000000 ]",
        ),
    ],
    targets: |it| vec![Target::at_least("output: rate of bare ssh", it[1].over(&it[0]), 0.7)],
};

/// The workers share the processors with the client, and their start is counted.
const THOUSAND: Plan = Plan {
    title: "200,000 commands on 1,000 pretended workers",
    engine: "with-sshd",
    setup: r#"seq 200000 > list; for n in $(seq 1000); do echo "--on=exec:exec $BENCH alone fleet pretend"; done > workers"#,
    lines: &[
        line(
            "commands per second",
            Figure::Printed,
            r#"mapfile -t on < workers; command time -o took -f '%e %M' $TRIPOD map -q "${on[@]}" true :::: list
            awk '{ print 200000 / $1 }' took"#,
        ),
        line(
            "MiB of the client",
            Figure::Printed,
            r#"mapfile -t on < workers; command time -o took -f '%e %M' $TRIPOD map -q "${on[@]}" true :::: list
            awk '{ print $2 / 1024 }' took"#,
        ),
    ],
    targets: |it| {
        vec![
            Target::at_least("1,000 workers: commands per second", it[0].clone(), 10_000.0)
                .guideline(),
            Target::at_most("1,000 workers: MiB of the client", it[1].clone(), 500.0),
        ]
    },
};
