//! A cluster of Slurm with three nodes.

use super::{MEET, SAME_OUTPUT};

#[track_caller]
fn check(script: &str, expected: &str) {
    let setup = "ON='--on slurm'; export LC_ALL=C; jobs_left() { squeue -h; }";
    super::check(Some("with-slurm"), &format!("{setup}\n{script}"), expected);
}

#[test]
#[ignore = "needs Slurm"]
fn all_nodes_of_an_allocation_take_part() {
    check(
        &format!(
            "cat > job <<'END'\n#!/bin/bash\nON='--on slurm'{MEET}{SAME_OUTPUT}\nEND\nsbatch -Q -W -N 3 -o out -e said job; cat out"
        ),
        "3\n",
    );
}

#[test]
#[ignore = "needs Slurm"]
fn all_jobs_from_a_login_node_take_part() {
    check(&format!("ON='--on slurm --workers 3'{MEET}{SAME_OUTPUT}"), "3\n");
}

#[test]
#[ignore = "needs Slurm"]
fn slurm_kills_nothing_in_a_small_allocation() {
    let script = r#"for on in '' "$ON"; do
        sbatch -Q -W -c 2 --mem 500M -o out --wrap "tripod map --no-learn $on $HOG {} 2 ::: 300 300 300"; echo $?; grep -o '3 succeeded' out; done"#;
    check(script, "0\n3 succeeded\n0\n3 succeeded\n");
}

#[test]
#[ignore = "needs Slurm"]
fn the_budget_is_that_of_the_job_even_if_no_variable_has_it() {
    let script = r#"for on in '' "$ON"; do
        srun -c 2 --mem 350 tripod map --json $on true ::: 1; sbatch -Q -W --mem 0 -o out --wrap "tripod map -q --json $on true ::: 1"; cat out
        done | jq '.memory_budget_bytes // empty | . / 1048576'"#;
    check(script, &"280\n1600\n".repeat(2));
}

#[test]
#[ignore = "needs Slurm"]
fn a_job_that_is_cancelled_or_runs_out_of_time_can_be_resumed() {
    let script = r#"
        for end in scancel 'scontrol update TimeLimit=1'; do for on in '' "$ON"; do
            rm -rf .tripod began* go; line="tripod map -q -k --resume $on ': > began{}; [ -e go ] || sleep 1000 || exit; echo {}' ::: 1 2 3"
            id=$(sbatch --parsable -N 2 -o /dev/null --wrap "$line"); await '[ -e began1 ]'
            [ "$end" = scancel ] && scancel $id || $end JobId=$id; await '[ -z "$(squeue -h)" ]'; : > go
            sbatch -Q -W -N 2 -o out --wrap "$line"; echo $? $(grep -v ^tripod out)
        done; done"#;
    check(script, &"0 1 2 3\n".repeat(4));
}

#[test]
#[ignore = "needs Slurm"]
fn a_command_that_outgrows_its_worker_gets_a_larger_one_and_a_cancelled_worker_is_replaced() {
    let script = r#"
        tripod map -q $ON "$HOG {} 0.3" ::: 20 20 20 20 > /dev/null; tripod map -q --rerun $ON --workers 1 --worker-cpus 1 --task-mem 20M "$HOG {} 0.3" ::: 400; echo $?
        jq -s '[.[] | select(.state == "arrived").memory_budget_bytes] | length > 1 and first < last' .tripod/runs/2/events.jsonl
        start tripod map -q --rerun $ON '[ -e began ] || { : > began; sleep 1000; }; echo {}' ::: again
        await '[ -e began ]'; scancel --me; wait $client; echo $?
        tripod map $ON --engine-arg=--partition=none true ::: 1 2>&1 | grep -oi 'invalid partition name'"#;
    check(script, "400\n0\ntrue\nagain\n0\nInvalid partition name\n");
}

#[test]
#[ignore = "needs Slurm"]
fn a_job_that_is_cancelled_or_suspended_leaves_no_partial_result_and_no_lock() {
    let script = r#"
        command='exec 9> lock; flock 9; [ -e began ] && exec echo whole {}; trap "echo part; exit 0" TERM; sleep 3; : > began; sleep 1000 & wait'
        for end in scancel 'scontrol suspend'; do
            rm -f began; start tripod map -q --rerun --silence 3s $ON "$command" ::: 1 2> said
            await '[ -e began ]'; $end $(squeue -h -o %i); wait $client; echo $? $(grep -c 'does not answer' said)
        done"#;
    check(script, "whole 1\n0 0\nwhole 1\n0 1\n");
}

#[test]
#[ignore = "needs Slurm"]
fn no_job_waits_on_when_the_client_is_interrupted_or_killed() {
    let script = r#"
        id=$(sbatch --parsable -N 3 --exclusive -o /dev/null --wrap 'sleep 1000')
        for end in 'kill -INT $client' 'kill -9 $client' 'pkill -9 -P $client' 'kill -9 $client $(pgrep -P $client)'; do
            start tripod map $ON true ::: $(seq 20) 2> said; await 'grep -q "waiting for a worker of slurm: .*queued" said'
            eval "$end"; wait $client 2> /dev/null; await '[ "$(squeue -h -o %i)" = $id ] && ! pgrep -x srun > /dev/null'; rm said
        done; scancel $id"#;
    check(script, "");
}

#[test]
#[ignore = "needs Slurm"]
fn a_command_can_start_a_step_and_memory_can_be_given_by_processor() {
    let script = r#"timeout 60 tripod map -q --on slurm srun -n 1 echo ::: step
        tripod map --json --on slurm --engine-arg=--mem-per-cpu=200 true ::: 1 | jq '.memory_budget_bytes // empty | . / 1048576'"#;
    check(script, "step\n320\n");
}

#[test]
#[ignore = "needs Slurm"]
fn the_default_time_fits_the_partition_and_a_wait_has_a_reason_or_an_end() {
    let script = r#"
        scontrol create PartitionName=debug Nodes=ALL MaxTime=30 State=UP; limit='squeue -h -j $SLURM_JOB_ID -o "%P %l"; : {}'
        SBATCH_PARTITION=debug tripod map -q $ON "$limit" ::: 1
        SBATCH_PARTITION=debug tripod map -q $ON --worker-time 2h true ::: 1 2>&1 | grep -m 1 -o 'PartitionTimeLimit.*'
        scontrol create reservation ReservationName=service StartTime=now+20minutes Duration=1440 Flags=maint Users=nobody Nodes=ALL > /dev/null
        start tripod map -q $ON echo ::: waited 2> said; await 'grep -q "Reserved for maintenance" said'
        scontrol delete ReservationName=service; wait $client"#;
    check(script, "debug 30:00\nPartitionTimeLimit); ask for less with --worker-time\nwaited\n");
}

#[test]
#[ignore = "needs Slurm with slurmdbd and MariaDB"]
fn the_defaults_shrink_to_the_limits_of_a_qos_and_values_of_the_user_are_refused_with_advice() {
    let script = r#"
        limit() { sacctmgr -iQ modify qos normal set MaxWall=-1 MaxTRESPerJob=cpu=-1,mem=-1 MaxTRESPerUser=cpu=-1 MaxJobsPerUser=-1 GrpTRES=cpu=-1; sacctmgr -iQ modify qos normal set "$@"; sleep 2; } >&2
        got() { tripod map -q --no-learn $ON --silence 8s 'squeue -h -j $SLURM_JOB_ID -o "%C %m %l"; : {}' ::: 1; }
        limit MaxWall=20 MaxTRESPerJob=cpu=1,mem=1200; got
        tripod map -q $ON --worker-time 1h true ::: 1 2>&1 | grep -m 1 -o -e --worker-time
        limit MaxTRESPerUser=cpu=1; got
        limit GrpTRES=cpu=1; got
        limit MaxJobsPerUser=1; id=$(sbatch --parsable -o /dev/null --wrap 'sleep 1000'); await 'squeue -h -t R | grep -q .'
        start tripod map -q $ON --silence 4s echo ::: waited 2> said; await 'grep -q QOSMaxJobsPerUserLimit said'; scancel $id; wait $client
        limit Flags=DenyOnLimit MaxWall=20; got"#;
    let script = format!("ON='--on slurm'; jobs_left() {{ squeue -h; }}\n{script}");
    let expected =
        "1 1000M 15:00\n--worker-time\n1 2000M 1:00:00\n1 2000M 1:00:00\nwaited\n2 2000M 15:00\n";
    super::check(Some("with-slurm-accounting"), &script, expected);
}

#[test]
#[ignore = "needs Slurm"]
fn a_worker_keeps_to_the_processors_and_the_time_that_it_was_given() {
    let script = r#"
        tripod map --json $ON --workers 1 --engine-arg=-c1 true ::: 1 2 | jq '.jobs // empty'
        tripod map -q $ON --engine-arg=--time=1 'echo >> began; sleep 1000; : {}' ::: 1 2>&1 | grep -o 'longer than a worker lasts'; wc -l < began"#;
    check(script, "1\nlonger than a worker lasts\n1\n");
}

#[test]
#[ignore = "needs Slurm"]
fn workers_come_for_each_job_slot_from_inside_a_job_and_from_each_part_of_a_heterogeneous_one() {
    let script = r#"
        meet() { echo ": > $1{}; until [ \$(ls $1? | wc -l) = $2 ]; do sleep 0.1; done; echo \$SLURM_JOB_ID \$(hostname)"; }
        timeout 100 tripod map -q $ON --workers 3 -j 1 "$(meet a 3)" ::: 1 2 3 | sort -u | wc -l
        timeout 100 srun -Q -c 1 --mem 300 tripod map -q $ON --workers 2 --worker-cpus 2 -j 1 "$(meet b 2)" ::: 1 2 | sort -u | wc -l
        printf '#!/bin/bash\ntimeout 100 tripod map -q --on slurm -j 1 "$COMMAND" ::: 1 2\n' > job
        COMMAND=$(meet c 2) sbatch -Q -W -o out -w n1 : -w n2 job; grep -o 'n[0-9]$' out | sort | xargs"#;
    check(script, "3\n2\nn1 n2\n");
}

#[test]
#[ignore = "needs Slurm"]
fn the_default_memory_follows_the_site_and_not_a_small_trial() {
    let script = r#"
        memory() { tripod map -q $ON "$@" 'squeue -h -j $SLURM_JOB_ID -o %m; : {}' ::: 1; }
        scontrol create PartitionName=lean Nodes=ALL MaxMemPerCPU=300 State=UP
        memory; memory; memory --engine-arg=-plean"#;
    check(script, "2000M\n2000M\n600M\n");
}

#[test]
#[ignore = "needs Slurm"]
fn a_command_gets_only_a_gpu_that_slurm_has_given_to_its_job() {
    let script = r#"
        export LC_ALL=C; mkdir -p $XDG_CONFIG_HOME/tripod; granted='[[ ,$SLURM_STEP_GPUS, == *,$CUDA_VISIBLE_DEVICES,* ]] && echo {}'
        for settings in '' 'gpu = 2'; do
            printf '[share.resources]\n%s' "$settings" > $XDG_CONFIG_HOME/tripod/config.toml
            tripod map -qk --on slurm --worker-cpus 1 --worker-mem 200M --use gpu=1 "$granted" ::: 1 2 3 | xargs
            srun tripod map --use gpu=1 true ::: 1 2>&1 | grep -o 'has given none to this job'
        done
        for option in --export=NONE --exclusive; do tripod map -q --on slurm --engine-arg=$option echo ::: ran; done
        tripod map --on slurm --engine-arg=--output=log true ::: 1 2>&1 | grep -o 'output cannot work'"#;
    let expected =
        "1 2 3\nhas given none to this job\n".repeat(2) + "ran\nran\noutput cannot work\n";
    super::check(Some("with-slurm-and-gpus"), script, &expected);
}

#[test]
#[ignore = "needs Slurm"]
fn the_workers_of_a_job_get_all_its_gpus_whichever_option_has_asked_for_them() {
    let script = r#"
        export LC_ALL=C
        cat > job <<'END'
#!/bin/bash
timeout 100 tripod map -q --on slurm -j 2 --use gpu=1 \
    ": > met/{}; until [ \$(ls met | wc -l) = $1 ]; do sleep 0.1; done; echo \$(hostname):\$CUDA_VISIBLE_DEVICES" ::: $(seq $1)
END
        gpus() { rm -rf met; mkdir met; sbatch -Q -W -o out -e said "${@:2}" job $1; cat said >&2; sort -u out | wc -l; }
        gpus 4 -N 2 --gres=gpu:2
        gpus 4 -N 2 --ntasks-per-node=2 --gpus-per-task=1
        gpus 4 -N 2 -n 4 --ntasks-per-gpu=1
        gpus 2 --gpus-per-node=2 --gpu-bind=map_gpu:0
        gpus 2 --exclusive
        gpus 3 -w n1 --gpus=2 : -w n2 --gpus=1
        gpus 3 -N 2 --gpus=3 --cpus-per-gpu=1 --mem-per-gpu=500
        jq -s '[.[] | select(.state == "arrived").memory_budget_bytes / 1048576] | sort' -c .tripod/runs/7/events.jsonl"#;
    super::check(Some("with-slurm-and-gpus"), script, "4\n4\n4\n2\n2\n3\n3\n[400,800]\n");
}

#[test]
#[ignore = "needs Slurm"]
fn variables_for_the_users_own_steps_do_not_reach_the_srun_of_a_worker() {
    let script = r#"
        for variable in SRUN_INPUT=none SRUN_OUTPUT=log SLURM_EXACT=1; do
            line="env $variable timeout 60 tripod map -q $ON echo ::: ran"
            $line; sbatch -Q -W -o out --wrap "$line"; cat out
        done
        sbatch -Q -W -o out --wrap "SLURM_JWT=token timeout 60 tripod map -q $ON echo ::: ran"; cat out"#;
    check(script, &"ran\n".repeat(7));
}
