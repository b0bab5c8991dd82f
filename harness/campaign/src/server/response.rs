//! HTTP responses, with security headers that restrict what their content can do in a browser.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The content security policy for files. The sandbox gives them an origin of their own, so they
/// cannot read other responses.
const FILE_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src \
    'unsafe-inline'; form-action 'none'; sandbox allow-scripts";
/// The content security policy for generated pages. The rest of their policy is in a `meta`
/// element.
const PAGE_POLICY: &str = "frame-ancestors 'none'";
const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const CHUNK_BYTES: usize = 64 << 10;
/// A report's navigation follows its style sheet and its header, which are far shorter than this.
const REPORT_START_BYTES: u64 = 1 << 20;

/// An error response and its message.
pub(super) struct HttpError(pub StatusCode, pub String);

impl HttpError {
    pub fn not_found() -> HttpError {
        HttpError(StatusCode::NOT_FOUND, "not found".to_owned())
    }

    pub fn into_response(self) -> Response {
        (self.0, with_headers(TEXT, FILE_POLICY, self.1.into())).into_response()
    }
}

impl From<anyhow::Error> for HttpError {
    fn from(error: anyhow::Error) -> HttpError {
        HttpError(StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}"))
    }
}

fn with_headers(content_type: &'static str, policy: &'static str, body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, body).into_response()
}

pub(super) fn page(html: String) -> Response {
    with_headers(HTML, PAGE_POLICY, html.into())
}

/// Streams a regular file. Anything other than HTML and SVG is served as plain text.
pub(super) fn file(path: &Path) -> Result<Response, HttpError> {
    // Opening a named pipe would block.
    let mut file =
        path.is_file().then(|| File::open(path).ok()).flatten().ok_or_else(HttpError::not_found)?;
    let content_type = match path.extension().and_then(|extension| extension.to_str()) {
        Some("html") => HTML,
        Some("svg") => "image/svg+xml",
        _ => TEXT,
    };
    let is_report = path.ends_with("report/index.html");
    Ok(stream(content_type, move |out| {
        if is_report {
            let mut start = Vec::new();
            (&mut file).take(REPORT_START_BYTES).read_to_end(&mut start)?;
            out.write_all(&labrys_reports::runs::with_link_to_index(start))?;
        }
        io::copy(&mut file, out).map(drop)
    }))
}

/// Streams the output of `write`, which runs on its own thread. An error aborts the response.
pub(super) fn stream(
    content_type: &'static str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Response {
    let (sender, receiver) = mpsc::channel(4);
    std::thread::spawn(move || {
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, Chunks(sender.clone()));
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            // The client may have disconnected.
            let _ = sender.blocking_send(Err(error));
        }
    });
    with_headers(content_type, FILE_POLICY, Body::from_stream(ReceiverStream::new(receiver)))
}

struct Chunks(mpsc::Sender<io::Result<Vec<u8>>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(bytes.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
