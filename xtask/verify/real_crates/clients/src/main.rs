//! The clients of the services. They run outside the container, and link nothing of Tripod.
//!
//! `real-crates-clients SERVICE ADDRESS CLIENTS INPUT...` makes one request for each input, with so
//! many clients at once. Each line of the output has the name of an input, and a digest of the
//! answer or `refused` for a 503. Any other status, or a lost connection, ends the program with an
//! error.

use std::collections::HashMap;
use std::{env, fs};

use futures_util::{SinkExt, StreamExt, TryStreamExt, stream};
use reqwest::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use reqwest::{Client, RequestBuilder, StatusCode};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async_with_config};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

const REFUSED: &str = "refused";

struct Load<'a> {
    address: &'a str,
    clients: usize,
    names: &'a [String],
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [service, address, clients, names @ ..] = &arguments[..] else {
        return Err("name a service, its address, the number of clients and the inputs".into());
    };
    let load = Load { address, clients: clients.parse()?, names };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let client = Client::builder().no_proxy();
        match service.as_str() {
            "uploads" | "search" | "mails" => load.upload(&client.build()?).await,
            "http2" => load.upload(&client.http2_prior_knowledge().build()?).await,
            "cache" => load.download(&client.build()?, None).await,
            "compression" => load.download(&client.build()?, Some("zstd")).await,
            "websockets" => load.hold_sockets().await,
            _ => Err(format!("there is no service `{service}`").into()),
        }
    })
}

impl Load<'_> {
    async fn upload(&self, client: &Client) -> Result<()> {
        let files = self.read_files()?;
        self.request(None, |url, name| client.post(url).body(files[name])).await
    }

    async fn download(&self, client: &Client, encoding: Option<&str>) -> Result<()> {
        let accepted = encoding.unwrap_or("identity");
        self.request(encoding, |url, _| client.get(url).header(ACCEPT_ENCODING, accepted)).await
    }

    async fn request(
        &self,
        encoding: Option<&str>,
        request: impl Fn(String, &str) -> RequestBuilder,
    ) -> Result<()> {
        let requests = stream::iter(self.names).map(async |name| {
            let request = request(format!("http://{}/{name}", self.address), name);
            println!("{name} {}", answer(request, encoding).await?);
            Ok(())
        });
        requests.buffer_unordered(self.clients).try_collect().await
    }

    /// Keeps all sockets open until the last is, and then uses each again. A single client closes
    /// each before the next.
    async fn hold_sockets(&self) -> Result<()> {
        let files = self.read_files()?;
        let open_max = if self.clients == 1 { 1 } else { self.names.len() };
        for names in self.names.chunks(open_max) {
            let opening = stream::iter(names).map(async |name| -> Result<_> {
                let Some(mut socket) = self.connect(name).await? else { return Ok((name, None)) };
                let first = ask(&mut socket, files[name.as_str()]).await?;
                Ok((name, Some((socket, first))))
            });
            let opened: Vec<_> = opening.buffer_unordered(self.clients).try_collect().await?;
            for (name, session) in opened {
                match session {
                    Some((mut socket, first)) => {
                        println!("{name} {first}-{}", ask(&mut socket, name.as_bytes()).await?);
                    }
                    None => println!("{name} {REFUSED}"),
                }
            }
        }
        Ok(())
    }

    /// Returns `None` for a 503.
    async fn connect(&self, name: &str) -> Result<Option<Socket>> {
        let config = WebSocketConfig::default().read_buffer_size(4096);
        let url = format!("ws://{}/{name}", self.address);
        match connect_async_with_config(url, Some(config), true).await {
            Ok((socket, _)) => Ok(Some(socket)),
            Err(tungstenite::Error::Http(response))
                if response.status() == StatusCode::SERVICE_UNAVAILABLE =>
            {
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The contents are leaked, so that no request copies them.
    fn read_files(&self) -> Result<HashMap<&str, &'static [u8]>> {
        let mut files = HashMap::new();
        for name in self.names {
            if !files.contains_key(name.as_str()) {
                files.insert(name.as_str(), &*fs::read(name)?.leak());
            }
        }
        Ok(files)
    }
}

async fn answer(request: RequestBuilder, encoding: Option<&str>) -> Result<String> {
    let response = request.send().await?;
    let status = response.status();
    let used = response.headers().get(CONTENT_ENCODING).cloned();
    let body = response.bytes().await?;
    match status {
        StatusCode::OK if used.as_ref().map(|it| it.as_bytes()) != encoding.map(str::as_bytes) => {
            Err(format!("the answer has the encoding {used:?} instead of {encoding:?}").into())
        }
        StatusCode::OK if used.is_some() => Ok(digest(&zstd::decode_all(&body[..])?)),
        StatusCode::OK => Ok(digest(&body)),
        StatusCode::SERVICE_UNAVAILABLE => {
            eprintln!("{status}: {}", String::from_utf8_lossy(&body).trim_end());
            Ok(REFUSED.to_owned())
        }
        _ => Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into()),
    }
}

async fn ask(socket: &mut Socket, question: &[u8]) -> Result<String> {
    socket.send(Message::binary(question.to_vec())).await?;
    let answer = socket.next().await.ok_or("the service has closed a socket")??;
    Ok(answer.into_text()?.to_string())
}

fn digest(bytes: &[u8]) -> String {
    format!("{}-{:08x}", bytes.len(), crc32fast::hash(bytes))
}
