//! Where the browser keeps a token, and when it forgets it.

use std::net::TcpListener;

use serde_json::json;

use super::{IS_LIVE, Scene, origin};
use crate::browser::Browser;
use crate::nginx::Nginx;

const FORM: &str = "This server needs a token";

fn remember(browser: &mut Browser, token: &str) {
    browser.type_into("input[type=password]", token);
    browser.click("label", "Remember");
    browser.click("button", "Open");
}

#[test]
#[ignore = "slow"]
fn signing_out_reaches_all_tabs_and_a_refusal_only_its_own() {
    let Some(mut scene) = Scene::new() else { return };
    let token = scene.sh("tripod token add tasks all --role admin");
    let is_forgotten =
        format!("!JSON.stringify([sessionStorage, localStorage]).includes('{token}')");
    scene.sh("tripod add -- sleep 1000");
    let mistyping = scene.browser.new_tab();
    scene.open("/");
    scene.browser.until_text(FORM);
    let first = scene.browser.new_tab();
    scene.open("/#/tasks/1");
    remember(&mut scene.browser, &token);
    scene.browser.click(".actions button", "Cancel");
    scene.browser.until("!!document.querySelector('dialog')");

    let away = scene.browser.new_tab();
    scene.open(&format!("/#token={token}"));
    scene.browser.until(IS_LIVE);
    scene.browser.open("data:,", "elsewhere");
    scene.browser.until_text("elsewhere");

    scene.browser.drive(&mistyping);
    scene.browser.send("Page.bringToFront", json!({}));
    remember(&mut scene.browser, "wrong");
    scene.browser.until_text("the remembered one is used");
    scene.browser.until(IS_LIVE);

    scene.browser.new_tab();
    scene.open("/");
    scene.browser.click("button", "Sign out");
    scene.browser.until_text(FORM);
    assert_eq!(scene.browser.evaluate("document.body.innerText.includes('not valid')"), false);

    scene.browser.drive(&first);
    scene.browser.send("Page.bringToFront", json!({}));
    scene.browser.until_text(FORM);
    assert_eq!(scene.browser.evaluate("!document.querySelector('dialog, .state.on')"), true);

    scene.browser.drive(&away);
    scene.browser.send("Page.bringToFront", json!({}));
    scene.open("/");
    scene.browser.until_text(FORM);
    scene.browser.until(&is_forgotten);

    // A sign-in after the sign-out lasts.
    scene.sign_in();
    scene.open("/?later");
    scene.browser.click("button", "Sign out");
    scene.browser.until(&is_forgotten);
}

#[test]
#[ignore = "slow"]
fn each_path_of_a_proxy_has_its_own_token_and_a_long_one_locks_nobody_out() {
    let Some(mut scene) = Scene::new() else { return };
    let token = scene.sh("tripod token add tasks all --role admin");
    // No other test uses this address, so the port stays free.
    let address = TcpListener::bind("127.0.0.62:0").unwrap().local_addr().unwrap();
    let pass = format!(
        "proxy_pass {}/; proxy_http_version 1.1; proxy_set_header Host $http_host;",
        origin(&scene.server)
    );
    let block = format!(
        "server {{ listen {address}; location /a/ {{ {pass} }} location /b/ {{ {pass} }} }}"
    );
    let Some(_nginx) = Nginx::with_server(&scene.dir, &block) else { return };
    let proxy = format!("http://{address}");
    scene.browser.open(&proxy, "/a/");
    remember(&mut scene.browser, &token);
    scene.browser.until(IS_LIVE);

    // nginx takes 8 KiB for a header.
    let long = "x".repeat(9000);
    scene.browser.open(&proxy, "/b/");
    remember(&mut scene.browser, &long);
    scene.browser.until_text("status 400");
    scene.browser.click("button", "Sign out");
    scene.browser.type_into("input[type=password]", &long);
    scene.browser.click("button", "Open");
    scene.browser.until_text("status 400");
    let link = scene.sh("tripod dashboard --print");
    scene.browser.open(&proxy, &format!("/b{}", &link[link.find("/#").unwrap()..]));
    scene.browser.until(IS_LIVE);

    scene.browser.new_tab();
    scene.browser.open(&proxy, "/a/");
    scene.browser.until(IS_LIVE);
}
