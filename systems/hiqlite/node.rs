//! A Hiqlite node that exposes the library's `Client` over HTTP. It is configured by the library's
//! `HQL_*` variables.
//!
//! Arguments: the address to listen on, and Raft's heartbeat interval in milliseconds.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex, OnceLock};
use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use hiqlite::{CacheVariants, Client, Error, Lock, NodeConfig, Param};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS kv (key TEXT PRIMARY KEY, value TEXT)";

static CLIENT: OnceLock<Client> = OnceLock::new();
/// Locks by owner; `None` while `Client::lock` has not returned.
static LOCKS: LazyLock<Mutex<HashMap<String, Option<Lock>>>> = LazyLock::new(Mutex::default);

#[derive(Debug)]
struct Cache;

impl CacheVariants for Cache {
    fn hiqlite_cache_index(&self) -> usize {
        0
    }

    fn hiqlite_cache_variants() -> &'static [(usize, &'static str)] {
        &[(0, "Cache")]
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Parses `[sql, parameter, …]`.
fn statement(value: &Value) -> (String, Vec<Param>) {
    let (sql, parameters) = value.as_array().unwrap().split_first().unwrap();
    (text(sql), parameters.iter().map(|parameter| Param::Text(text(parameter))).collect())
}

async fn call(client: &'static Client, method: String, body: Value) -> Result<Value, Error> {
    Ok(match method.as_str() {
        "execute" => {
            let (sql, parameters) = statement(&body);
            json!(client.execute(sql, parameters).await?)
        }
        "txn" => {
            let statements: Vec<_> = body.as_array().unwrap().iter().map(statement).collect();
            json!(client.txn(statements).await?.into_iter().collect::<Result<Vec<_>, _>>()?)
        }
        "query_consistent" | "query_raw" => {
            let (sql, parameters) = statement(&body);
            let mut rows = match method.as_str() {
                "query_raw" => client.query_raw(sql, parameters).await?,
                _ => client.query_consistent(sql, parameters).await?,
            };
            json!(rows.iter_mut().map(|row| row.get("value")).collect::<Vec<Option<String>>>())
        }
        "counter_add" => {
            json!(client.counter_add(Cache, text(&body[0]), body[1].as_i64().unwrap()).await?)
        }
        "lock" => {
            let key = text(&body[0]);
            let owner = text(&body[1]);
            LOCKS.lock().unwrap().insert(owner.clone(), None);
            tokio::spawn(async move {
                let result = client.lock(key).await;
                let mut locks = LOCKS.lock().unwrap();
                if let (Some(_), Ok(lock)) = (locks.remove(&owner), result) {
                    locks.insert(owner, Some(lock));
                }
            });
            Value::Null
        }
        "is_locked" => json!(match LOCKS.lock().unwrap().get(&text(&body[1])) {
            Some(None) => "waiting",
            Some(Some(lock)) if lock.is_locked() => "held",
            _ => "lost",
        }),
        "unlock" => json!(LOCKS.lock().unwrap().remove(&text(&body[1])).is_some()),
        _ => return Err(Error::BadRequest(method.into())),
    })
}

async fn serve(
    Path(method): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<Value>, (StatusCode, String)> {
    let client = CLIENT.get().ok_or((StatusCode::SERVICE_UNAVAILABLE, "starting".to_owned()))?;
    // Spawned, so that a client's timeout does not cancel the library's future.
    let result = tokio::spawn(call(client, method, body)).await.unwrap();
    result.map(Json).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

async fn leads(Path(group): Path<String>) -> StatusCode {
    let Some(client) = CLIENT.get() else { return StatusCode::SERVICE_UNAVAILABLE };
    let metrics =
        if group == "cache" { client.metrics_cache().await } else { client.metrics_db().await };
    if metrics.unwrap().state.is_leader() { StatusCode::OK } else { StatusCode::NOT_FOUND }
}

/// Exits once Raft has stopped after a fatal error, in place of the liveness probe that Hiqlite's
/// README configures.
async fn watch(client: &Client) {
    loop {
        for metrics in [client.metrics_db().await, client.metrics_cache().await] {
            if let Err(error) = metrics.unwrap().running_state {
                eprintln!("Raft has stopped: {error}");
                std::process::exit(1);
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let arguments: Vec<String> = std::env::args().collect();
    let router = Router::new().route("/{method}", post(serve)).route("/leads/{group}", get(leads));
    tokio::spawn(
        axum::serve(tokio::net::TcpListener::bind(&arguments[1]).await?, router).into_future(),
    );

    let mut config = NodeConfig::from_env();
    let raft = &mut config.raft_config;
    raft.heartbeat_interval = arguments[2].parse()?;
    (raft.election_timeout_min, raft.election_timeout_max) =
        (3 * raft.heartbeat_interval, 6 * raft.heartbeat_interval);
    let client = hiqlite::start_node_with_cache::<Cache>(config).await?;
    let client = CLIENT.get_or_init(|| client);
    // Like an application that runs its migrations at every start.
    tokio::spawn(async {
        while client.execute(SCHEMA, Vec::new()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        () = watch(client) => {}
        _ = terminate.recv() => client.shutdown().await?,
    }
    Ok(())
}
