//! Drives headless Chromium through the DevTools protocol, over a pipe. Every method panics on
//! failure.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use base64::Engine;
use serde_json::{Value, json};

/// Chromium reads commands from descriptor 3 and writes to descriptor 4. As root, it starts only
/// with `--no-sandbox`.
const START: &str = r#"
browser=$(command -v chromium || command -v chromium-browser || command -v google-chrome)
[ "$(id -u)" = 0 ] && set -- "$@" --no-sandbox
exec "$browser" "$@" --headless --remote-debugging-pipe --disable-gpu --disable-quic \
    --no-first-run --hide-scrollbars --disable-background-networking --disable-component-update \
    --disable-sync 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;
/// Time limit for a command or a condition. Only failing tests reach it.
const TIME_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A browser with one tab.
pub struct Browser {
    process: Child,
    messages: Receiver<Value>,
    session: Option<Value>,
    next_id: u64,
    /// Uncaught exceptions, console messages, dialogs and blocked requests so far.
    pub problems: Vec<String>,
    /// The URLs of all requests so far.
    pub requests: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts a browser whose viewport has this size, in CSS pixels.
    #[must_use]
    pub fn start(width: u32, height: u32) -> Browser {
        let profile = tempfile::tempdir().expect("a directory for the profile");
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh", &format!("--user-data-dir={}", profile.path().display())]);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a shell");
        let output = BufReader::new(process.stdout.take().expect("a pipe"));
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            let mut parsed =
                output.split(0).map_while(|bytes| serde_json::from_slice(&bytes.ok()?).ok());
            parsed.try_for_each(|message| sender.send(message))
        });
        let mut browser = Browser {
            process,
            messages,
            session: None,
            next_id: 0,
            problems: vec![],
            requests: vec![],
            _profile: profile,
        };
        let target =
            browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let mut attached =
            browser.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        browser.session = Some(attached["sessionId"].take());
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        browser.call("Emulation.setDeviceMetricsOverride", size);
        browser
    }

    /// Sends a command of the protocol and returns its result.
    pub fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.try_call(method, parameters).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, parameters: Value) -> Result<Value, Value> {
        self.next_id += 1;
        let mut command = json!({ "id": self.next_id, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        let input = self.process.stdin.as_mut().expect("a pipe");
        input.write_all(format!("{command}\0").as_bytes()).expect("Chromium is running");
        loop {
            let mut message = self
                .messages
                .recv_timeout(TIME_LIMIT)
                .unwrap_or_else(|error| panic!("{method}: {error}"));
            match message["method"].as_str() {
                Some("Network.requestWillBeSent") => {
                    self.requests
                        .extend(message["params"]["request"]["url"].as_str().map(str::to_owned));
                }
                Some("Runtime.exceptionThrown" | "Runtime.consoleAPICalled" | "Log.entryAdded") => {
                    self.problems.push(message["params"].to_string());
                }
                Some("Page.javascriptDialogOpening") => {
                    panic!("the page opened a dialog: {message}")
                }
                None if message["id"] == self.next_id => {
                    return if message["error"].is_null() {
                        Ok(message["result"].take())
                    } else {
                        Err(message)
                    };
                }
                _ => {}
            }
        }
    }

    /// Loads a page afresh, even if only the fragment differs from the current URL.
    pub fn open(&mut self, url: &str) {
        for url in ["about:blank", url] {
            let result = self.call("Page.navigate", json!({ "url": url }));
            assert!(result["errorText"].is_null(), "{url}: {result}");
            let is_blank = url == "about:blank";
            self.wait_for(&format!(
                "document.readyState == 'complete' && (location.href == 'about:blank') == \
                 {is_blank}"
            ));
        }
    }

    /// Like [`Browser::open`], for a file. `fragment` is empty or starts with `#`.
    pub fn open_file(&mut self, file: &Path, fragment: &str) {
        self.open(&format!(
            "file://{}{fragment}",
            file.canonicalize().expect("the page exists").display()
        ));
    }

    /// Evaluates a JavaScript expression. It can use `$(selector)` and `$$(selector)`.
    pub fn evaluate(&mut self, expression: &str) -> Value {
        self.try_evaluate(expression).unwrap_or_else(|error| panic!("{expression}: {error}"))
    }

    fn try_evaluate(&mut self, expression: &str) -> Result<Value, Value> {
        let parameters = json!({
            "expression": expression,
            "returnByValue": true,
            "includeCommandLineAPI": true,
        });
        let mut result = self.try_call("Runtime.evaluate", parameters)?;
        if result["exceptionDetails"].is_null() {
            Ok(result["result"]["value"].take())
        } else {
            Err(result)
        }
    }

    /// Returns the visible text of the first element that matches `selector`.
    pub fn text(&mut self, selector: &str) -> String {
        self.evaluate(&format!("$({}).innerText", json!(selector)))
            .as_str()
            .expect("an HTML element")
            .to_owned()
    }

    /// Waits until a JavaScript expression is truthy. Errors count as false, because the page may
    /// still be loading.
    pub fn wait_for(&mut self, condition: &str) {
        let deadline = Instant::now() + TIME_LIMIT;
        loop {
            let last = self.try_evaluate(&format!("Boolean({condition})"));
            if last == Ok(Value::Bool(true)) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "never true: {condition}: {last:?}\n{:#?}",
                self.problems
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Clicks the centre of the first element that matches `selector`.
    pub fn click(&mut self, selector: &str) {
        let element = format!("$({})", json!(selector));
        // Wait until the element exists and nothing covers it.
        self.wait_for(&format!(
            "({element}.scrollIntoView({{block: 'center'}}), (box => \
             {element}.contains(document.elementFromPoint(box.x + box.width / 2, box.y + \
             box.height / 2)))({element}.getClientRects()[0]))"
        ));
        let place = self.evaluate(&format!("{element}.getClientRects()[0].toJSON()"));
        let centre = |start: &str, length: &str| {
            Some(place[start].as_f64()? + place[length].as_f64()? / 2.0)
        };
        for kind in ["mousePressed", "mouseReleased"] {
            let x = centre("x", "width");
            let y = centre("y", "height");
            self.call(
                "Input.dispatchMouseEvent",
                json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 }),
            );
        }
    }

    /// Focuses the first element that matches `selector`, and presses a key for each character.
    pub fn type_into(&mut self, selector: &str, text: &str) {
        self.evaluate(&format!("$({}).focus()", json!(selector)));
        for key in text.chars() {
            self.call(
                "Input.dispatchKeyEvent",
                json!({ "type": "keyDown", "key": key, "text": key }),
            );
            self.call("Input.dispatchKeyEvent", json!({ "type": "keyUp", "key": key }));
        }
    }

    /// Returns a PNG of the page from the top of the element `first` to the bottom of the element
    /// `last`, both given as selectors.
    pub fn screenshot(&mut self, first: &str, last: &str) -> Vec<u8> {
        let [first, last] =
            [first, last].map(|selector| format!("$({}).getBoundingClientRect()", json!(selector)));
        let clip = self.evaluate(&format!(
            "({{x: 0, y: scrollY + {first}.top - 8, width: innerWidth, height: {last}.bottom - \
             {first}.top + 16, scale: 1}})"
        ));
        let picture = self
            .call("Page.captureScreenshot", json!({ "clip": clip, "captureBeyondViewport": true }));
        base64::prelude::BASE64_STANDARD
            .decode(picture["data"].as_str().unwrap_or_default())
            .expect("a picture")
    }

    /// Asserts that there were no [`problems`](Browser::problems), and that every request's URL
    /// starts with `prefix`.
    pub fn assert_clean(&mut self, prefix: &str) {
        // Events are read only while waiting for a reply, so send a dummy command to collect those
        // that are pending.
        self.evaluate("0");
        assert_eq!(self.problems, Vec::<String>::new());
        let is_local = |url: &&String| url.starts_with(prefix) || url.starts_with("data:");
        assert_eq!(self.requests.iter().find(|url| !is_local(url)), None);
    }
}

impl Drop for Browser {
    /// Chromium exits when its input ends.
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
