//! The built files of the web client and the admin page, which `build.rs` compresses into the binary. `npm run build` in
//! `tools/web/` regenerates them.

use std::io::Read;
use std::sync::LazyLock;

use flate2::bufread::DeflateDecoder;
use gateway::config::WebFile;

const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! embedded {
    ($name:literal, $content_type:expr) => {
        WebFile::new($name, $content_type, decompress(include_bytes!(concat!(env!("OUT_DIR"), "/web/", $name))))
    };
}

/// Every file in `tools/web/dist/` and `tools/web/dist-admin/`.
pub(super) static WEB_FILES: LazyLock<[WebFile; 16]> = LazyLock::new(|| {
    [
        embedded!("index.html", "text/html; charset=utf-8"),
        embedded!("app.js", JAVASCRIPT),
        embedded!("app.css", "text/css; charset=utf-8"),
        embedded!("icon.svg", "image/svg+xml"),
        embedded!("sw.js", JAVASCRIPT),
        embedded!("markdown.js", JAVASCRIPT),
        embedded!("emoji.js", JAVASCRIPT),
        embedded!("keys.js", JAVASCRIPT),
        embedded!("keys.wasm", "application/wasm"),
        embedded!("app.webmanifest", "application/manifest+json"),
        embedded!("icon-192.png", "image/png"),
        embedded!("icon-512.png", "image/png"),
        embedded!("admin/index.html", "text/html; charset=utf-8"),
        embedded!("admin/app.js", JAVASCRIPT),
        embedded!("admin/app.css", "text/css; charset=utf-8"),
        embedded!("admin/icon.svg", "image/svg+xml"),
    ]
});

fn decompress(compressed: &[u8]) -> &'static [u8] {
    let mut content = Vec::new();
    DeflateDecoder::new(compressed).read_to_end(&mut content).expect("the build script compressed this file");
    Box::leak(content.into_boxed_slice())
}
