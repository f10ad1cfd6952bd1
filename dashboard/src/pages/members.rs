//! The members of a cluster.

use tripod_api::{Cluster, Member};

use super::parts::{table, wide};
use crate::format::count;
use crate::view::{Element, element, text};

pub(super) fn section(cluster: &Cluster) -> Element {
    let row = |member: &Member| {
        let own = (member.name == cluster.member).then(|| text("em", " (this one)"));
        element("tr")
            .key(&member.name)
            .with(text("th", &member.name).set("scope", "row").all(own))
            .all(
                [
                    &member.role,
                    &member.address,
                    &member.version,
                    &count(member.behind),
                    &member.health(),
                ]
                .map(|cell| text("td", cell)),
            )
    };
    let table = table(&["Member", "Role", "Address", "Version", "Behind", "Health"]);
    let table = table.with(element("tbody").all(cluster.members.iter().map(row)));
    element("section")
        .with(text("h2", "Members"))
        .with(text("p", cluster.verdict()))
        .with(wide(table, "Members"))
}
