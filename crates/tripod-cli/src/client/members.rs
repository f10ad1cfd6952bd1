//! The requests of `tripod cluster`, and of `tripod token` for a member.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use tripod_api::{Cluster, Invitation, Member};
use tripod_text::console::say;
use tripod_text::printable::one_line;

use super::server::{Server, segment};
use super::table::{Cell, Table};
use super::{ClientError, ServerArgs, block_on, print, run, write_json};
use crate::serve::tokens::{ROUTE, Replacement};

pub(crate) fn list(server: &ServerArgs, is_json: bool) -> ExitCode {
    run(async {
        let server = Server::find(server)?;
        let cluster: Cluster = server.get("/v1/cluster").await?;
        print(
            |out| if is_json { write_json(out, &cluster) } else { write_members(out, &cluster) },
        )?;
        if cluster.spare.is_none() {
            // The refusal says what is safe, and what to do.
            server.get::<tripod_api::Queues>("/v1/queues").await?;
        }
        Ok(true)
    })
}

fn write_members(out: &mut dyn Write, cluster: &Cluster) -> io::Result<()> {
    let row = |own: &Member| {
        [&own.name, &own.role, &own.address, &own.version, &own.behind.to_string(), &own.health()]
            .map(Cell::from)
    };
    let rows: Vec<_> = cluster.members.iter().map(row).collect();
    let table =
        Table::begin(out, ["MEMBER", "ROLE", "ADDRESS", "VERSION", "BEHIND", "HEALTH"], &rows)?;
    rows.iter().try_for_each(|row| table.write_row(out, row))?;
    writeln!(out, "{}", one_line(cluster.verdict()))?;
    if cluster.members.iter().any(|member| member.role == "learner") {
        writeln!(
            out,
            "A learner votes once it has caught up and all members answer; remove those that are lost."
        )?;
    }
    Ok(())
}

pub(crate) fn invite(server: &ServerArgs) -> ExitCode {
    run(async {
        let Invitation { invitation } =
            Server::find(server)?.post("/v1/cluster/invitations", &()).await?;
        print(|out| writeln!(out, "{}", one_line(&invitation)))?;
        say(
            "within an hour, run on the new machine: tripod serve DIR --address HOST --join INVITATION",
        );
        Ok(true)
    })
}

pub(crate) fn remove(server: &ServerArgs, name: &str) -> ExitCode {
    run(async {
        Server::find(server)?.delete(&format!("/v1/cluster/members/{}", segment(name))).await?;
        say(format_args!("{name} is removed; its directory can be deleted"));
        Ok(true)
    })
}

pub(crate) fn lead(server: &ServerArgs, name: &str) -> ExitCode {
    run(async {
        Server::find(server)?
            .trigger(&format!("/v1/cluster/members/{}/lead", segment(name)))
            .await?;
        say(format_args!("{name} leads the cluster"));
        Ok(true)
    })
}

pub(crate) fn tokens(socket: PathBuf) -> Result<String, ClientError> {
    block_on(Server::at(socket).get(ROUTE))
}

pub(crate) fn replace_tokens(
    socket: PathBuf,
    replacement: &Replacement,
) -> Result<(), ClientError> {
    block_on(Server::at(socket).put(ROUTE, replacement))
}
