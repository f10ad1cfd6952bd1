//! No click does what the user has not seen, and the page says what a change has left undone.

use serde_json::{Value, json};

use super::{Scene, add_dead_tasks};
use crate::harness::http::JSON;
use crate::serve_steps::{lease, print, report};

/// Lets the changes of many tasks reach the server, but loses their answers or holds them back.
const FAULTY_LINE: &str = "{ const real = fetch; window.fetch = async (address, options) => {
    const answer = await real(address, options);
    if (!/tasks\\/(prune|retry)/.test(address)) return answer;
    if (window.fault === 'lost') throw new TypeError('lost');
    if (window.fault === 'late') await new Promise((done) => window.deliver = done);
    return answer;
} }";

/// One browser serves all parts, since its start takes the longest.
#[test]
fn a_change_is_made_once_and_reported_whole() {
    let Some(mut scene) = Scene::new() else { return };
    scene.browser.prepare(FAULTY_LINE);
    a_double_click_acts_once(&mut scene);
    a_family_is_repaired_from_its_child(&mut scene);
    lost_answers_and_stops_are_reported(&mut scene);
    each_attempt_shows_what_it_has_printed(&mut scene);
    scene.browser.assert_faultless();
}

fn state(scene: &Scene, id: u64) -> Value {
    scene.server.get(&format!("/v1/tasks/{id}")).body["state"].take()
}

fn a_double_click_acts_once(scene: &mut Scene) {
    add_dead_tasks(&scene.server, "mail", &["refused"]);
    scene.open("/#/tasks/1");
    scene.browser.double_click("button", "Retry", "!!document.querySelector('h1 .waiting')");
    assert_eq!(state(scene, 1), "queued");
    let first = scene.browser.evaluate("document.querySelector('.actions button').disabled");
    assert_eq!(first, true, "Cancel is not in the place of Retry");

    let schedule =
        json!({ "cron": "30 9 * * *", "zone": "Asia/Tokyo", "task": { "queue": "mail" } });
    assert_eq!(
        scene.server.ask("PUT", "/v1/schedules/digest", JSON, &schedule.to_string()).status,
        200
    );
    scene
        .browser
        .send("Emulation.setTimezoneOverride", json!({ "timezoneId": "America/New_York" }));
    scene.open("/#/schedules");
    scene
        .browser
        .until("document.querySelector('details div').textContent.endsWith(' 09:30:00 UTC+09:00')");
    scene.browser.double_click(
        "button",
        "Run now",
        "document.body.innerText.includes('has added')",
    );
    scene.browser.double_click("td button", "Pause", "document.body.innerText.includes('Resume')");
    assert_eq!(scene.count("mail", "queued"), 2);
    assert_eq!(scene.server.get("/v1/schedules").body["schedules"][0]["is_paused"], true);

    scene.open("/#/queues/mail");
    scene.browser.click("button", "Edit limits");
    scene.browser.type_into("dialog input", "0");
    scene.browser.until_text("With a limit of 0, no task starts");
    scene.browser.click("dialog button", "Back");

    scene.open("/#/tasks?search=nothing");
    scene.browser.until_text("No task matches");
    scene.browser.evaluate(
        "{ const field = document.querySelector('[type=search]'); field.value = '';
        field.dispatchEvent(new Event('input', { bubbles: true })); }",
    );
    scene.browser.until_text("Cancel 2…");
    scene.browser.evaluate("history.back()");
    scene.browser.until_text("No task matches");
}

fn a_family_is_repaired_from_its_child(scene: &mut Scene) {
    let server = &scene.server;
    let top = server.add(&json!({ "kind": "book" }));
    let children =
        |kind, count| json!({ "children": { "parts": vec![json!({ "kind": kind }); count] } });
    report(server, "release", &lease(server, "book"), children("chapter", 1));
    report(server, "release", &lease(server, "chapter"), children("page", 2));
    let page = top + 2;
    scene.open(&format!("/#/tasks/{page}"));
    scene.browser.click(".actions.fixed button", "Cancel");
    scene.browser.until_text("A parent dies of a cancelled child");
    scene.browser.click("dialog button", "Back");

    let traceback =
        |last: &str| format!("Traceback (most recent call last):\n  File \"a.py\"\n{last}");
    let cause = traceback("ValueError: blurred");
    let above = traceback(&format!("tripod.ChildFailed: child task {page} is dead: {cause}"));
    for (kind, error) in [("page", &cause), ("page", &cause), ("chapter", &above), ("book", &above)]
    {
        let failure = json!({ "error": error, "retry": "never" });
        report(&scene.server, "fail", &lease(&scene.server, kind), failure);
    }
    scene.browser.until_text(&format!("child task {page} is dead; caused by ValueError: blurred"));
    scene.browser.until_text(&format!("Retry task {top}"));
    scene.browser.click(".family a:has(.dead)[href*='parent=4']", "");
    scene.browser.click("button", "Retry 2…");
    scene.browser.until_text(&format!("the dead parent, task {top}"));
    scene.browser.click("dialog button", "Back");

    scene.open(&format!("/#/tasks/{page}"));
    scene.browser.click(".actions.fixed button", "Retry");
    scene.browser.click("dialog button", "Retry 1 task, and continue the family");
    scene.browser.until_text("2 tasks retried");
    let states = Value::from_iter((top..top + 4).map(|id| state(scene, id)));
    assert_eq!(states, json!(["blocked", "blocked", "queued", "queued"]));
}

fn lost_answers_and_stops_are_reported(scene: &mut Scene) {
    add_dead_tasks(&scene.server, "lost", &["refused"; 40]);
    scene.open("/#/tasks?queue=lost");
    scene.browser.evaluate("window.fault = 'lost'");
    scene.browser.click("button", "Delete 40…");
    scene.browser.click("dialog button", "Delete 40 tasks");
    scene.browser.until_text("40 tasks may have been deleted: the server does not answer");
    assert_eq!(scene.count("lost", "dead"), 0);
    scene.browser.click(".toast button", "Close");

    (0..5).for_each(|_| add_dead_tasks(&scene.server, "many", &["refused"; 500]));
    scene.open("/#/tasks?queue=many");
    scene
        .browser
        .until("document.querySelector('.errors h2').getBoundingClientRect().bottom < innerHeight");
    scene.browser.evaluate("window.fault = 'late'");
    scene.browser.click("button", "Retry 2,500…");
    scene.browser.click("dialog button", "Retry 2,500 tasks");
    scene.browser.click(".toast button", "Stop");
    scene.browser.until("(deliver(), deliver = null, true)");
    scene.browser.until_text("1,000 tasks retried, 1,500 remaining");
    scene.browser.click("button", "Retry 1,500…");
    scene.browser.click("dialog button", "Retry 1,500 tasks");
    scene.browser.until("!!deliver");
    scene.open("/?again#/tasks?queue=many");
    scene.browser.until_text("1,000 tasks may have been retried, 500 remaining");
    assert_eq!(scene.count("many", "dead"), 500);
}

fn each_attempt_shows_what_it_has_printed(scene: &mut Scene) {
    let id = scene.server.add(&json!({ "kind": "loud", "attempts": 2 }));
    scene.open(&format!("/#/tasks/{id}"));
    let first = lease(&scene.server, "loud");
    print(&scene.server, &first, 0, "<b>live</b>");
    scene.browser.until_text("<b>live</b>");
    report(&scene.server, "fail", &first, json!({ "error": "once" }));
    let second = scene.server.lease(&json!({ "kinds": ["loud"], "wait_ms": 50_000 }));
    print(&scene.server, &second, 0, "again");
    report(&scene.server, "complete", &second, json!({}));
    scene.browser.until_text("<b>live</b>\ntripod: start 2, attempt 2\nagain");
}
