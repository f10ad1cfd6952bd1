//! Tests every interleaving of senders and the receiver. Waits never time out under loom, so a lost
//! wake-up is a deadlock.

use std::sync::Arc;
use std::time::Duration;

use loom::thread;

use super::Inbox;

const LONG: Duration = Duration::from_secs(3_600);

/// Takes items until the queue is closed and empty; returns them.
fn take_all(inbox: &Inbox<u32>) -> Vec<u32> {
    let mut taken: Vec<u32> = std::iter::from_fn(|| inbox.receive(LONG)).flatten().collect();
    taken.sort_unstable();
    taken
}

#[test]
fn whatever_is_put_in_line_is_taken() {
    loom::model(|| {
        let inbox = Arc::new(Inbox::new());
        let posters = [1, 2].map(|item| {
            let inbox = Arc::clone(&inbox);
            thread::spawn(move || inbox.post(item))
        });
        let mut taken = Vec::new();
        while taken.len() < 2 {
            taken.extend(inbox.receive(LONG).expect("it is open"));
        }
        posters.into_iter().for_each(|poster| poster.join().unwrap());
    });
}

#[test]
fn what_is_added_quietly_is_taken_once_it_is_announced() {
    loom::model(|| {
        let inbox = Arc::new(Inbox::new());
        let sender = std::thread::current().id();
        let posters = [1, 2].map(|item| {
            let inbox = Arc::clone(&inbox);
            thread::spawn(move || {
                // Both count as one thread, so one may rely on the announcement of the other.
                if inbox.post_quietly(item, sender) {
                    inbox.announce();
                }
            })
        });
        let mut taken = Vec::new();
        while taken.len() < 2 {
            taken.extend(inbox.receive(LONG).expect("it is open"));
        }
        posters.into_iter().for_each(|poster| poster.join().unwrap());
    });
}

#[test]
fn who_takes_hears_that_the_line_was_closed() {
    loom::model(|| {
        let inbox = Arc::new(Inbox::new());
        let poster = Arc::clone(&inbox);
        let closer = Arc::clone(&inbox);
        let poster = thread::spawn(move || poster.post(2));
        let closer = thread::spawn(move || {
            closer.post(1);
            closer.close();
        });
        let taken = take_all(&inbox);
        assert!(taken == [1] || taken == [1, 2], "{taken:?}");
        poster.join().unwrap();
        closer.join().unwrap();
    });
}

#[test]
fn what_is_put_back_before_the_end_is_taken() {
    loom::model(|| {
        let inbox = Arc::new(Inbox::new());
        let closer = Arc::clone(&inbox);
        inbox.post(1);
        let closer = thread::spawn(move || closer.close());
        let mut taken = Vec::new();
        while let Some(items) = inbox.receive(LONG) {
            // Put an item back, as happens with a lease whose worker is gone.
            items.iter().filter(|item| **item == 1).for_each(|_| inbox.put_back(2));
            taken.extend(items);
        }
        assert_eq!(taken, [1, 2]);
        closer.join().unwrap();
    });
}
