//! Servers that go away, proxies, and many tabs.

use std::net::TcpListener;

use serde_json::json;
use tripod_testing::wait_until;

use super::{IS_LIVE, Scene, origin};
use crate::harness::server::Server;
use crate::harness::{runner_of, send};
use crate::nginx::Nginx;

const IS_GREY: &str =
    "document.querySelector('main[data-old]') && !document.querySelector('main button')";

#[test]
#[ignore = "slow"]
fn a_server_that_was_killed_or_stopped_is_live_again_without_a_reload() {
    let Some(mut scene) = Scene::new() else { return };
    scene.open("/#/queues");
    scene.browser.until(IS_LIVE);
    scene.browser.until("window.isSame = !!document.querySelector('main button')");
    let mut again = scene.dir.tripod("serve");
    again.args(["tasks", "--listen", &scene.server.address, "--socket", "socket"]);
    scene.server.kill();
    scene.browser.until_text("The server does not answer");
    scene.browser.until(IS_GREY);
    scene.server = Server::of(&mut again, &scene.dir);
    scene.sh("tripod queues --add fresh");
    scene.browser.until(IS_LIVE);
    scene.browser.until_text("fresh");

    // The supervisor would continue its runner.
    let both = [scene.server.id(), runner_of(scene.server.id()).unwrap()];
    both.iter().for_each(|process| send("-STOP", *process));
    scene.browser.until(IS_GREY);
    scene.browser.until_text("Next attempt");
    both.iter().for_each(|process| send("-CONT", *process));
    scene.browser.until(IS_LIVE);
    scene.browser.until("window.isSame && !!document.querySelector('main button')");
}

#[test]
#[ignore = "slow"]
fn the_page_works_below_a_path_of_nginx_with_tls_a_password_and_a_token() {
    let Some(mut scene) = Scene::new() else { return };
    scene.sh(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem \
         -out cert.pem -subj /CN=localhost; echo 'ann:{PLAIN}secret' > passwords",
    );
    let token = scene.sh("tripod token add tasks all --role admin");
    scene.sh("tripod add -- 'echo begun; sleep 1000'");
    // No other test uses this address, so the port stays free.
    let address = TcpListener::bind("127.0.0.25:0").unwrap().local_addr().unwrap();
    let block = format!(
        "server {{ listen {address} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
         auth_basic tasks; auth_basic_user_file passwords;
         location /a/b/ {{ proxy_pass {}/; proxy_http_version 1.1; proxy_set_header Host $host; }} }}", origin(&scene.server));
    let Some(_nginx) = Nginx::with_server(&scene.dir, &block) else { return };
    scene.browser.send("Security.setIgnoreCertificateErrors", json!({ "ignore": true }));
    scene.browser.open(&format!("https://ann:secret@{address}"), "/a/b/#/tasks/1");
    scene.browser.type_into("input[type=password]", &token);
    scene.browser.click("button", "Open");
    scene.browser.until("document.querySelector('[data-follow]').innerText.includes('begun')");
    scene.browser.forgive();
    scene.browser.until("(window.ticks ??= new Set()).add(document.querySelector('.state.on time').innerText).size > 4");
    scene.browser.click(".actions button", "Cancel");
    scene.browser.click("dialog button", "Cancel 1 task");
    scene.browser.until("!!document.querySelector('h1 .cancelled')");
    scene.browser.assert_faultless();

    // No refusal may cost the browser its password, since nobody is here to type it again.
    scene.browser.click("button", "Sign out");
    scene.browser.type_into("input[type=password]", "wrong…");
    scene.browser.click("button", "Open");
    scene.browser.until_text("The token is not valid");
    scene.browser.type_into("input[type=password]", &format!("{token}\u{200b}"));
    scene.browser.click("button", "Open");
    assert_eq!(scene.browser.evaluate("document.body.innerText.includes('not valid')"), false);
    scene.browser.until(IS_LIVE);
    scene.browser.evaluate("location.hash = '#code=used'");
    scene.browser.until_text("the code was used before");
    scene.browser.click("nav a", "Queues");
    scene.browser.click("td button", "Pause");
    scene.browser.until_text("default paused");
}

#[test]
#[ignore = "slow"]
fn hidden_tabs_leave_the_connections_to_the_one_in_front() {
    let Some(mut scene) = Scene::new() else { return };
    // A browser has six connections to a server.
    let tabs = [(); 7].map(|()| {
        let tab = scene.browser.new_tab();
        scene.open("/#/queues");
        scene.browser.until(IS_LIVE);
        tab
    });
    scene.browser.drive(&tabs[0]);
    scene.browser.until(&format!("document.hidden && !({IS_LIVE})"));
    scene.browser.send("Page.bringToFront", json!({}));
    scene.browser.until(IS_LIVE);

    scene.browser.new_profile();
    scene.open("/#/queues");
    scene.browser.click("td button", "Pause");
    scene.browser.drive(&tabs[0]);
    scene.browser.until_text("default paused");
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn visible_windows_leave_a_connection_for_requests() {
    const SHOWS_OUTPUT: &str =
        "document.querySelector('[data-follow]').innerText.includes('begun')";
    const WAITS: &str = "Other windows use";
    let Some(mut scene) = Scene::new() else { return };
    scene.sh("tripod add -- 'echo begun; sleep 1000'");
    let token = scene.sh("tripod token add tasks all --role admin");
    // Each wants two streams, for metrics and output.
    let [first, second, _] = [(); 3].map(|()| {
        let window = scene.browser.new_window();
        scene.open(&format!("/#token={token}"));
        scene.browser.until(IS_LIVE);
        scene.open("/#/tasks/1");
        scene.browser.until(SHOWS_OUTPUT);
        window
    });
    scene.browser.drive(&first);
    scene.browser.until_text(WAITS);
    assert_eq!(scene.browser.evaluate(&format!("{SHOWS_OUTPUT} && !({IS_LIVE})")), true);
    scene.browser.click("button", "Update this one");
    scene.browser.until_text("Output, live");
    scene.browser.drive(&second);
    scene.browser.until_text(WAITS);

    scene.browser.drive(&first);
    scene.browser.click(".actions button", "Cancel");
    scene.browser.click("dialog button", "Cancel 1 task");
    // The output has ended, so all three fit.
    scene.browser.drive(&second);
    scene.browser.until(&format!("{IS_LIVE} && !!document.querySelector('h1 .cancelled')"));
    scene.browser.until(
        "[...document.querySelectorAll('h2')].some((node) => node.textContent === 'Output')",
    );
}

#[test]
#[ignore = "slow"]
fn a_link_on_another_site_opens_its_list() {
    let Some(mut scene) = Scene::new() else { return };
    scene.add(&json!({ "kind": "letter" }), 2);
    scene.add(&json!({}), 1);
    let site = format!(
        "data:text/html,<a href='{}/%23/tasks?kind=letter'>link</a>",
        origin(&scene.server)
    );
    scene.open("/");
    scene.browser.send("Page.navigate", json!({ "url": site }));
    // A click that leaves the page can lose its answer, and would be repeated on the next page. So
    // it comes afterwards.
    scene.browser.until("location.protocol === 'data:' && document.links.length === 1");
    scene.browser.evaluate("void setTimeout(() => document.links[0].click())");
    scene.browser.until_text("Cancel 2…");
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn a_browser_without_webassembly_or_scripts_is_told_of_the_terminal() {
    let Some(mut scene) = Scene::new() else { return };
    scene.browser.prepare("delete window.WebAssembly");
    scene.open("/");
    scene.browser.until_text("needs WebAssembly. \"tripod top\"");
    scene.browser.new_tab();
    scene.browser.send("Emulation.setScriptExecutionDisabled", json!({ "value": true }));
    scene.open("/");
    // Timers do not run either.
    wait_until(|| {
        scene.browser.evaluate("document.body?.innerText.includes('tripod top')") == true
    });
}
