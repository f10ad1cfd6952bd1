//! Builds the visible page: the header, messages and dialogs around the content of the current
//! place.

mod curves;
mod errors;
mod family;
mod history;
mod incidents;
mod kinds;
mod members;
mod metrics;
mod overview;
mod parts;
mod program;
mod queue;
mod queues;
mod run;
mod schedules;
mod task;
mod tasks;
mod workers;
mod workload;

use crate::action::Action;
use crate::app::App;
use crate::dialog::Dialog;
use crate::format::duration;
use crate::place::{PageParameters, Place};
use crate::view::{Element, Node, block, element, text};
use parts::{button, meter};
use tripod_api::TaskQuery;

/// The whole page.
pub(crate) fn page(app: &App) -> Vec<Node> {
    let mut page = vec![header(app).into()];
    page.extend(crowded_out(app).or_else(|| warning(app)).map(Into::into));
    page.extend(app.lacks_majority().map(|cluster| {
        let says = cluster.verdict() + " This page may be out of date.";
        block("section", "lost").key("majority").set("role", "alert").text(says).into()
    }));
    if app.is_outdated() {
        let banner = block("section", "lost")
            .key("outdated")
            .set("role", "alert")
            .text("The server has another version of this page.");
        page.push(banner.with(button("Reload", Action::Reload)).into());
    }
    let main =
        element("main").key(app.place.title()).flag("data-old", app.link.is_lost(app.now_ms));
    page.push(
        match app.token.is_needed {
            true => main.with(token_form(app)),
            false if app.data.host.value().is_none() => main
                .with(text("h1", app.place.title()))
                .with(app.data.host.problem().map_or_else(parts::loading, parts::problem)),
            false => main.all(place(app)).all(role(app)),
        }
        .into(),
    );
    page.extend(app.bulk.as_ref().map(|bulk| {
        let done = match bulk.is_over() {
            true => button("Close", Action::CloseBulk),
            false => button("Stop", Action::StopBulk),
        };
        block("section", "toast")
            .key("bulk")
            .set("role", "status")
            .with(text("p", bulk.report()))
            .with(meter(bulk.share()))
            .with(done)
            .into()
    }));
    page.extend(app.notice.as_ref().map(|(notice, _)| {
        block("section", "toast")
            .key("notice")
            .set("role", "status")
            .with(text("p", notice))
            .with(button("Close", Action::CloseNotice))
            .into()
    }));
    page.extend(app.intent.as_ref().map(|_| {
        block("section", "toast")
            .key("intent")
            .set("role", "status")
            .text("Counting the tasks…")
            .into()
    }));
    page.extend(app.dialog.as_ref().map(|parameters| dialog(parameters).into()));
    page
}

/// The IDs of the series whose past values the current page shows.
pub(crate) fn followed(app: &App) -> Vec<u32> {
    match &app.place {
        Place::Metrics(parameters) => metrics::followed(app, parameters),
        _ => Vec::new(),
    }
}

fn place(app: &App) -> Vec<Node> {
    match &app.place {
        Place::Metrics(parameters) => metrics::page(app, parameters),
        Place::Overview(_) => overview::page(app),
        // All remaining pages need a task server.
        _ if !app.has_tasks() => {
            vec![text("p", "This process has no tasks of a server; see Metrics.").into()]
        }
        Place::Tasks(filter) => tasks::page(app, filter),
        Place::Unreadable { problem, .. } => tasks::unreadable(problem),
        Place::Task(id) => task::page(app, *id),
        Place::Kinds(parameters) => kinds::page(app, parameters),
        Place::Queues => queues::page(app),
        Place::Queue(name) => queue::page(app, name),
        Place::Workers => workers::page(app),
        Place::Schedules => schedules::page(app),
    }
}

fn header(app: &App) -> Element {
    let minutes = app.place.minutes();
    let all = [
        Place::Overview(minutes),
        Place::Tasks(TaskQuery::default()),
        Place::Kinds(PageParameters::over(minutes)),
        Place::Queues,
        Place::Workers,
        Place::Schedules,
        Place::Metrics(PageParameters::over(minutes)),
    ];
    let links =
        all.into_iter().filter(|place| app.has_tasks() || !needs_tasks(place)).map(|place| {
            let link = text("a", place.title()).set("href", place.address());
            let is_here = place.is_like(&app.place)
                || matches!(
                    (&place, &app.place),
                    (Place::Tasks(_), Place::Task(_) | Place::Unreadable { .. })
                        | (Place::Queues, Place::Queue(_))
                );
            if is_here { link.set("aria-current", "page") } else { link }
        });
    let zone = if app.zone.is_utc { "UTC" } else { "Local time" };
    let pause = if app.is_paused() { "Go on" } else { "Pause updates" };
    element("header")
        .with(block("a", "brand").set("href", Place::default().address()).text("tripod"))
        .with(element("nav").set("aria-label", "Pages").all(links))
        .with(state(app))
        .with(button(zone, Action::SwitchZone).set("title", "Switch between local time and UTC"))
        .with(button(pause, Action::SwitchPause).set("title", "Stop or continue updates"))
        .all(sign_out(app))
}

fn sign_out(app: &App) -> Option<Element> {
    // Also offer to sign out if the page cannot load. The token may be the cause, for example if it
    // is too long for a proxy.
    let cannot_load = app.data.host.value().is_none() && app.data.host.problem().is_some();
    (app.has_token() && (app.has_tasks() || cannot_load))
        .then(|| button("Sign out", Action::SignOut))
}

/// A note that explains why buttons are missing, if the token's role does not allow all changes.
fn role(app: &App) -> Option<Element> {
    let access = app.data.access.value()?;
    let says = match (access.submits, access.manages) {
        (_, true) => return None,
        (true, false) => "This token may change tasks. Queues and schedules need the role admin.",
        (false, false) => "This token may only look. Changes need the role submit or admin.",
    };
    Some(block("p", "role quiet").key("role").text(says))
}

fn needs_tasks(place: &Place) -> bool {
    !matches!(place, Place::Overview(_) | Place::Metrics(_))
}

/// The indicator in the header that says whether the page is live, with the time that it shows.
fn state(app: &App) -> Element {
    let (class, state) = match (app.is_paused(), app.link.is_live(app.now_ms)) {
        _ if app.has_ended() => ("state off", "ended"),
        (true, _) => ("state off", "paused"),
        _ if app.lacks_majority().is_some() => ("state off", "no majority"),
        (_, true) if !app.token.is_needed && !app.link.is_crowded_out => ("state on", "live"),
        _ => ("state off", "not live"),
    };
    let ms = if app.has_ended() { app.live.time_ms().unsigned_abs() } else { app.server_ms() };
    let time = format!("{} {}", app.zone.time_of_day(ms), app.zone.name(ms));
    block("span", class).text(format!("{state} ")).with(text("time", time))
}

fn crowded_out(app: &App) -> Option<Element> {
    const SAYS: &str =
        "Other windows use the browser's connections to this server, so this one is not updated.";
    (app.link.is_crowded_out && !app.token.is_needed).then(|| {
        // `boot.js` gives the connections to the window with the last click.
        let update = button("Update this one", Action::Reconnect);
        block("section", "lost").key("crowded").set("role", "alert").text(SAYS).with(update)
    })
}

/// The banner that says that the server does not answer, while the connection is lost.
fn warning(app: &App) -> Option<Element> {
    if app.is_paused() || app.token.is_needed || !app.link.is_lost(app.now_ms) {
        return None;
    }
    let last = match app.live.time_ms() {
        0 => String::new(),
        ms => format!(" Last heard of at {}.", app.zone.exact(ms.unsigned_abs())),
    };
    let next = app
        .link
        .retry_in_ms(app.now_ms)
        .map(|ms| format!(" Next attempt in {}.", duration((ms / 1000.0).ceil() as u64 * 1000)));
    let warning = block("section", "lost").key("lost").set("role", "alert");
    let says = match app.data.run.value() {
        Some(_) => format!("The run has ended, or does not answer.{last}"),
        None => format!("The server does not answer.{last}"),
    };
    // Hide the countdown from screen readers, which would announce each change.
    let next = text("span", next.unwrap_or_default()).set("aria-hidden", "true");
    Some(warning.with(text("span", says)).with(next).with(button("Try now", Action::Reconnect)))
}

fn token_form(app: &App) -> Element {
    element("form")
        .set("class", "token")
        .on("data-submit", Action::SendToken)
        .with(text("h1", "This server needs a token"))
        .with(
            element("label").text("Token").with(
                element("input")
                    .set("type", "password")
                    .set("autocomplete", "off")
                    .set("value", &app.token.draft)
                    .on("data-input", Action::TypeToken),
            ),
        )
        .with(
            block("label", "check")
                .with(
                    element("input")
                        .set("type", "checkbox")
                        .flag("checked", app.token.is_lasting)
                        .on("data-change", Action::RememberToken),
                )
                .text("Remember it on this machine"),
        )
        .with(text("button", "Open"))
        .with(
            element("p")
                .with(text("code", "tripod dashboard"))
                .text(" in a terminal opens this page signed in."),
        )
}

fn dialog(dialog: &Dialog) -> Element {
    let fields = dialog.fields.iter().enumerate().map(|(place, field)| {
        element("label")
            .text(&field.label)
            .with(element("input").set("value", &field.typed).on("data-input", Action::Type(place)))
    });
    let mistake = dialog.mistake().or(dialog.refusal()).or(dialog.warning()).unwrap_or_default();
    let mistake = block("p", "problem").set("role", "status").text(mistake);
    let class = if dialog.is_destructive { "strong danger" } else { "strong" };
    let agree = text("button", &dialog.button).set("class", class);
    // The harmless answer has the focus.
    let decline =
        button("Back", Action::CloseDialog).set("value", "decline").flag("autofocus", true);
    let alone = dialog.has_parents().then(|| {
        button("Without the parents", Action::ConfirmAlone).flag("disabled", !dialog.is_ready())
    });
    let answers = block("div", "answers").with(decline).all(alone);
    element("dialog")
        .key("dialog")
        .set("aria-labelledby", "question")
        .on("data-cancel", Action::CloseDialog)
        .with(text("h1", &dialog.title).set("id", "question"))
        .all(dialog.lines.iter().map(|line| text("p", line)))
        .with(
            element("form")
                .on("data-submit", Action::Confirm)
                .all(fields)
                .with(mistake)
                .with(answers.with(agree.flag("disabled", !dialog.is_ready()))),
        )
}
