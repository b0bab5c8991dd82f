//! A read-only web server for a directory of runs.
//!
//! | path | response |
//! | --- | --- |
//! | `/` | the index |
//! | `/-/live/RUN` | the run so far; a redirect once it has a report |
//! | `/-/archive/RUN` | the run as a `.tar.gz` |
//! | any other | that file |
//!
//! Nodes under test write into run directories, so their contents are untrusted. Every path is
//! resolved, links included, and must stay below the root. Files are served with a content security
//! policy that sandboxes them, so that their scripts cannot make requests. The `Host` header must
//! name this machine, which defeats DNS rebinding.

mod pages;
mod response;

use std::net::TcpListener;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use percent_encoding::percent_decode_str;

use self::response::HttpError;

/// Serves the runs below `root` until the process ends.
pub fn serve(listener: TcpListener, root: &Path) -> anyhow::Result<()> {
    let root = Arc::new(std::path::absolute(root).with_context(|| root.display().to_string())?);
    let handler = move |request: Request| async move {
        let responded = tokio::task::spawn_blocking(move || {
            // The first run creates the directory. Until then, nothing exists below it.
            respond(&Root(root.canonicalize().unwrap_or_else(|_| root.to_path_buf())), &request)
        })
        .await;
        responded
            .unwrap_or_else(|error| Err(anyhow::Error::from(error).into()))
            .unwrap_or_else(HttpError::into_response)
    };
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        Ok(axum::serve(
            tokio::net::TcpListener::from_std(listener)?,
            Router::new().fallback(handler),
        )
        .await?)
    })
}

fn respond(root: &Root, request: &Request) -> Result<Response, HttpError> {
    let host =
        request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    // Ignore the port: behind `ssh -L`, the browser uses a different one than the server listens
    // on.
    if !matches!(host.split(':').next(), Some("127.0.0.1" | "localhost")) {
        return Err(HttpError(StatusCode::FORBIDDEN, "use 127.0.0.1 or localhost".to_owned()));
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(HttpError(
            StatusCode::METHOD_NOT_ALLOWED,
            "this server is read-only".to_owned(),
        ));
    }
    let path = request.uri().path().strip_prefix('/').ok_or_else(HttpError::not_found)?;
    match path.strip_prefix("-/").and_then(|rest| rest.split_once('/')) {
        Some(("live", run)) => pages::live(root, run),
        Some(("archive", run)) => pages::archive(root, run),
        _ if path.is_empty() || path == "index.html" => Ok(pages::index(root)),
        _ => response::file(&root.resolve(path)?),
    }
}

/// The canonical path of the served directory.
struct Root(PathBuf);

impl Root {
    /// Returns the canonical path for a percent-encoded path below the root.
    fn resolve(&self, encoded: &str) -> Result<PathBuf, HttpError> {
        let decoded =
            percent_decode_str(encoded).decode_utf8().map_err(|_| HttpError::not_found())?;
        let relative = Path::new(&*decoded);
        if relative.components().all(|part| matches!(part, Component::Normal(_))) {
            self.confine(&self.0.join(relative))
        } else {
            Err(HttpError::not_found())
        }
    }

    /// Resolves the links in `path`, and refuses it unless it exists below the root.
    fn confine(&self, path: &Path) -> Result<PathBuf, HttpError> {
        path.canonicalize()
            .ok()
            .filter(|path| path.starts_with(&self.0))
            .ok_or_else(HttpError::not_found)
    }
}
