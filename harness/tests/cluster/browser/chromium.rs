//! Drives headless Chromium with the DevTools protocol. Messages are NUL-terminated JSON on two
//! pipes, so no socket is needed.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

/// A headless Chromium process with a single page.
pub(super) struct HeadlessChromium {
    child: Child,
    out: File,
    messages: BufReader<File>,
    session: Value,
    next_id: u64,
    /// Uncaught exceptions, console output and log entries of the page.
    pub(super) console_messages: Vec<String>,
}

impl HeadlessChromium {
    pub(super) fn start(dir: &Path) -> HeadlessChromium {
        let pipe = |name: &str| {
            let path = dir.join(name);
            nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU)
                .expect("a named pipe can be made");
            path
        };
        let (to, from) = (pipe("to-browser"), pipe("from-browser"));
        // Chromium reads from descriptor 3 and writes to 4.
        let script = "exec chromium --headless --no-sandbox --disable-gpu --disable-background-networking --disable-component-update \
             --disable-sync --no-first-run --hide-scrollbars=false --user-data-dir=\"$1\" --remote-debugging-pipe 3<\"$2\" 4>\"$3\"";
        let child = Command::new("sh")
            .args(["-c", script, "browser"])
            .args([dir.join("profile"), to.clone(), from.clone()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell can be started");
        // Opening a FIFO blocks until its other end is opened, so the order must match the shell's.
        let out = File::options().write(true).open(to).expect("the pipe to the browser opens");
        let messages = BufReader::new(File::open(from).expect("the pipe from the browser opens"));
        let mut browser = HeadlessChromium {
            child,
            out,
            messages,
            session: Value::Null,
            next_id: 1,
            console_messages: Vec::new(),
        };
        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let attached = browser.call(
            "Target.attachToTarget",
            json!({"targetId": target["targetId"], "flatten": true}),
        );
        browser.session = attached["sessionId"].clone();
        for domain in ["Page.enable", "Runtime.enable", "Log.enable"] {
            browser.call(domain, json!({}));
        }
        browser
    }

    /// Reads the next DevTools message and records console output. Panics if Chromium has exited.
    fn receive(&mut self) -> Value {
        let mut bytes = Vec::new();
        self.messages.read_until(0, &mut bytes).expect("the browser can be read from");
        assert_eq!(bytes.pop(), Some(0), "the browser ended");
        let message: Value = serde_json::from_slice(&bytes).expect("the browser speaks JSON");
        let parameters = &message["params"];
        match message["method"].as_str() {
            Some("Runtime.exceptionThrown") => {
                self.console_messages.push(parameters["exceptionDetails"].to_string())
            }
            Some("Runtime.consoleAPICalled") => {
                self.console_messages.push(parameters["args"].to_string())
            }
            Some("Log.entryAdded") => {
                self.console_messages.push(parameters["entry"]["text"].to_string())
            }
            _ => {}
        }
        message
    }

    pub(super) fn call(&mut self, method: &str, parameters: Value) -> Value {
        let id = self.next_id;
        self.next_id += 1;
        let mut message = json!({"id": id, "method": method, "params": parameters});
        if self.session != Value::Null {
            message["sessionId"] = self.session.clone();
        }
        let mut bytes = message.to_string().into_bytes();
        bytes.push(0);
        self.out.write_all(&bytes).expect("the browser can be written to");
        loop {
            let response = self.receive();
            if response["id"] == id {
                assert!(response["error"].is_null(), "{method}: {response}");
                return response["result"].clone();
            }
        }
    }

    /// Opens `page` with this window width and colour scheme, and waits for the load event.
    pub(super) fn load(&mut self, page: &Path, width: u64, scheme: &str) {
        self.open(&format!("file://{}", page.display()), [width, 1_000], scheme);
    }

    /// Like [`HeadlessChromium::load`], for any URL and window size.
    pub(super) fn open(&mut self, url: &str, [width, height]: [u64; 2], scheme: &str) {
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        self.call("Emulation.setEmulatedMedia", json!({"features": features}));
        let metrics =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", metrics);
        self.call("Page.navigate", json!({"url": url}));
        while self.receive()["method"] != "Page.loadEventFired" {}
    }

    /// Polls `expression` until its value is not null, for up to 60 s.
    pub(super) fn wait_for(&mut self, expression: &str) -> Value {
        let start = std::time::Instant::now();
        loop {
            let value = self.evaluate(expression);
            if value != Value::Null {
                return value;
            }
            assert!(start.elapsed().as_secs() < 60, "{expression}: {:?}", self.console_messages);
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    /// Presses and releases `key`, which is a character or a key name.
    pub(super) fn press_key(&mut self, key: &str) {
        for kind in ["keyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", json!({"type": kind, "key": key}));
        }
    }

    pub(super) fn evaluate(&mut self, expression: &str) -> Value {
        let response =
            self.call("Runtime.evaluate", json!({"expression": expression, "returnByValue": true}));
        response["result"]["value"].clone()
    }

    pub(super) fn save_screenshot(&mut self, path: &Path) {
        let shot = self.call(
            "Page.captureScreenshot",
            json!({"format": "png", "captureBeyondViewport": true}),
        );
        let bytes = base64::Engine::decode(
            &base64::engine::general_purpose::STANDARD,
            shot["data"].as_str().expect("a picture is text"),
        );
        std::fs::write(path, bytes.expect("a picture is base64"))
            .expect("the picture can be saved");
    }
}

impl Drop for HeadlessChromium {
    fn drop(&mut self) {
        // Errors are ignored because Chromium may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
