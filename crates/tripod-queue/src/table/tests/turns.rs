//! What keys get from a fair queue.

use super::*;

fn fair() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.set_policy(Policy::default().fair(true));
    fixture
}

impl Fixture {
    /// Adds a task for each letter, which is its key; `-` has none.
    fn add_keys(&mut self, keys: &str) {
        for key in keys.chars() {
            self.add(if key == '-' { task() } else { task().key(key.to_string()) });
        }
    }

    fn key(&self, claim: Claim) -> String {
        self.task(claim.task).key.as_deref().unwrap_or("-").to_owned()
    }

    fn lease_keys(&mut self, tasks: u32) -> String {
        self.lease_all(tasks).into_iter().map(|claim| self.key(claim)).collect()
    }

    /// Runs tasks one after the other, each for `ms`, and returns their keys.
    fn run(&mut self, tasks: usize, ms: u64) -> String {
        let run_one = |_| {
            let claim = self.lease().unwrap();
            let key = self.key(claim);
            self.now_ms += ms;
            self.complete(claim);
            key
        };
        (0..tasks).map(run_one).collect()
    }
}

#[test]
fn a_declined_lease_keeps_the_turn_of_its_key() {
    let mut fixture = fair();
    fixture.add_keys("aaabbb");
    let held = fixture.lease_all(1);
    fixture.now_ms += 100;
    fixture.apply(Action::Decline { held });
    assert_eq!(fixture.run(4, 10), "abab");
}

#[test]
fn keys_alternate_only_while_the_queue_is_fair() {
    let mut fixture = Fixture::new();
    fixture.add_keys("aaaaaabbb---");
    assert_eq!(fixture.run(2, 0), "aa");
    fixture.set_policy(Policy::default().fair(true));
    assert_eq!(fixture.run(6, 0), "ab-ab-");
    fixture.set_policy(Policy::default());
    assert_eq!(fixture.run(4, 0), "aab-");
}

#[test]
fn running_tasks_count_within_one_lease_and_by_their_time() {
    let mut fixture = fair();
    fixture.add_keys("aaaaaaaa");
    assert_eq!(fixture.lease_keys(2), "aa");
    fixture.now_ms += 5_000;
    fixture.add_keys("bbbb");
    let why = fixture.table.why(TaskId::new(4), fixture.table.now()).unwrap();
    assert_eq!(
        why[0].to_string(),
        "waits for its turn behind 1 key and 1 task of its own; tasks with the key \"a\" hold 2 workers and have had \
         10.0 s more"
    );
    assert_eq!(fixture.lease_keys(6), "bbbaba");
}

#[test]
fn keys_get_equal_time_however_long_their_tasks_are() {
    const TASK_MS: [u64; 4] = [3_000, 2_000, 700, 200];
    for workers in [1, 2, 3, 4, 6, 8] {
        let mut fixture = fair();
        fixture.add_keys(&"0123".repeat(workers));
        let mut running = BTreeMap::new();
        let mut used_ms = [0; 4];
        for _ in 0..600 {
            for claim in fixture.lease_all((workers - running.len()) as u32) {
                let key: usize = fixture.key(claim).parse().unwrap();
                fixture.add_keys(&key.to_string());
                used_ms[key] += TASK_MS[key];
                running.insert((fixture.now_ms + TASK_MS[key], claim.task), claim);
            }
            let ((end_ms, _), claim) = running.pop_first().unwrap();
            fixture.now_ms = end_ms;
            fixture.complete(claim);
        }
        let least = used_ms.iter().min().unwrap();
        let most = used_ms.iter().max().unwrap();
        // Keys with long tasks get more of the workers that cannot be divided.
        let percent_max = if workers == 1 || workers % 4 == 0 { 105 } else { 160 };
        assert!(
            100 * most <= percent_max * least,
            "{workers} workers give unequal times: {used_ms:?}"
        );
    }
}

#[test]
fn a_key_saves_up_nothing_while_it_is_away() {
    let mut fixture = fair();
    fixture.add_keys(&format!("c{}", "ab".repeat(30)));
    fixture.run(41, 100);
    fixture.add_keys("ccccdddd");
    let order = fixture.run(10, 100);
    assert!("abcd".chars().all(|key| (2..=3).contains(&order.matches(key).count())), "{order}");
}

#[test]
fn a_key_keeps_its_lead_over_a_break_unless_nobody_else_has_work() {
    let mut fixture = fair();
    fixture.add_keys("a");
    fixture.run(1, 1_000_000);
    fixture.add_keys("abbbbbb");
    assert_eq!(fixture.run(1, 400), "a");
    fixture.now_ms += 1_000_000;
    fixture.add_keys("a");
    fixture.set_policy(Policy::default().fair(true));
    assert_eq!(fixture.run(6, 100), "bbbbab");
}

#[test]
fn a_stream_of_new_keys_starves_nobody() {
    let mut fixture = fair();
    fixture.add_keys("aab");
    fixture.run(1, 300);
    let keys = ('c'..='j').map(|key| {
        fixture.add_keys(&key.to_string());
        fixture.run(1, 100)
    });
    assert_eq!(String::from_iter(keys), "bcdefgah");
}

#[test]
fn keys_without_tasks_take_bounded_room() {
    let mut fixture = fair();
    (0..4_000).for_each(|key| _ = fixture.add(task().key(key.to_string())));
    fixture.run(3_999, 1);
    assert!(image(&mut fixture.table)[0].len() < 14 * 1_000);
    fixture.run(1, 1);
    assert!(image(&mut fixture.table)[0].len() < 100);
}
