//! Three members of etcd with its default settings, and a client that speaks gRPC.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::Request;
use bytes::Bytes;
use h2::client::SendRequest;

use super::until;
use crate::durable::PAYLOAD;
use crate::durable::load::Queue;
use crate::durable::server::{self, Server, free_port};
use crate::error::BenchError;

/// Returns the members with their addresses, the leader first.
pub(super) fn start() -> Result<Vec<(Server, SocketAddr)>, BenchError> {
    let peers = [free_port()?, free_port()?, free_port()?].map(|port| format!("http://{port}"));
    let all = format!("0={},1={},2={}", peers[0], peers[1], peers[2]);
    let mut members = Vec::new();
    for (name, peer) in peers.iter().enumerate() {
        let folder = server::folder()?;
        let address = free_port()?;
        let mut command = Command::new("etcd");
        let clients = format!("http://{address},unix://socket:0");
        command.current_dir(folder.path()).args([
            "--name",
            &name.to_string(),
            "--initial-cluster",
            &all,
        ]);
        command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        members.push((Server::start(command, folder, libc::SIGKILL, || true)?, address));
    }
    let leader = until("etcd", || {
        members
            .iter()
            .position(|(_, address)| metric(*address, "etcd_server_is_leader") == Some(1.0))
    })?;
    members.swap(0, leader);
    Ok(members)
}

fn metric(address: SocketAddr, name: &str) -> Option<f64> {
    let mut stream = TcpStream::connect(address).ok()?;
    let mut text = String::new();
    stream.set_read_timeout(Some(super::PATIENCE)).ok()?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    stream.read_to_string(&mut text).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Callers that share a connection, as those of etcd's own client do.
pub(super) struct Callers {
    connection: SendRequest<Bytes>,
    address: SocketAddr,
    keys: AtomicU64,
}

fn failed(error: impl ToString) -> BenchError {
    BenchError::Differs { command: "etcd".to_owned(), how: error.to_string() }
}

impl Callers {
    pub(super) async fn connect(
        (server, address): &(Server, SocketAddr),
    ) -> Result<Self, BenchError> {
        let stream = tokio::net::UnixStream::connect(server.folder().join("socket:0"))
            .await
            .map_err(failed)?;
        let (connection, driver) = h2::client::handshake(stream).await.map_err(failed)?;
        tokio::spawn(driver);
        Ok(Self { connection, address: *address, keys: AtomicU64::new(0) })
    }
}

impl Queue for Callers {
    async fn enqueue(&self, _: usize) -> Result<(), BenchError> {
        let key = self.keys.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let len = PAYLOAD.len();
        // The fields 1 and 2 of a `PutRequest`, each with its length.
        let put =
            [&[0x0a, 8][..], &key, &[0x12, len as u8 | 0x80, (len >> 7) as u8], &PAYLOAD].concat();
        let request = Request::post("http://localhost/etcdserverpb.KV/Put")
            .header("content-type", "application/grpc");
        let mut ready = self.connection.clone().ready().await.map_err(failed)?;
        let (answer, mut body) =
            ready.send_request(request.body(()).map_err(failed)?, false).map_err(failed)?;
        body.send_data([&[0][..], &(put.len() as u32).to_be_bytes(), &put].concat().into(), true)
            .map_err(failed)?;
        let mut answer = answer.await.map_err(failed)?.into_body();
        while let Some(part) = answer.data().await {
            answer.flow_control().release_capacity(part.map_err(failed)?.len()).map_err(failed)?;
        }
        match answer.trailers().await.map_err(failed)? {
            Some(trailers) if trailers["grpc-status"] == "0" => Ok(()),
            trailers => Err(failed(format!("a put has failed: {trailers:?}"))),
        }
    }

    async fn work(&self, _: usize) -> Result<u64, BenchError> {
        Err(failed("it is not a queue"))
    }

    async fn left(&self) -> Result<u64, BenchError> {
        metric(self.address, "etcd_debugging_mvcc_keys_total")
            .map(|keys| keys as u64)
            .ok_or_else(|| failed("it does not count its keys"))
    }
}
