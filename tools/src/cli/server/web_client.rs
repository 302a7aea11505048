//! The built files of the web client and the admin page, compiled into the binary. `npm run build` in `tools/web/`
//! regenerates them.

use gateway::config::WebFile;

const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

/// Every file in `tools/web/dist/` and `tools/web/dist-admin/`.
pub(super) static WEB_FILES: [WebFile; 14] = [
    WebFile::new("index.html", "text/html; charset=utf-8", include_bytes!("../../../web/dist/index.html")),
    WebFile::new("app.js", JAVASCRIPT, include_bytes!("../../../web/dist/app.js")),
    WebFile::new("app.css", "text/css; charset=utf-8", include_bytes!("../../../web/dist/app.css")),
    WebFile::new("icon.svg", "image/svg+xml", include_bytes!("../../../web/dist/icon.svg")),
    WebFile::new("sw.js", JAVASCRIPT, include_bytes!("../../../web/dist/sw.js")),
    WebFile::new("markdown.js", JAVASCRIPT, include_bytes!("../../../web/dist/markdown.js")),
    WebFile::new("emoji.js", JAVASCRIPT, include_bytes!("../../../web/dist/emoji.js")),
    WebFile::new("app.webmanifest", "application/manifest+json", include_bytes!("../../../web/dist/app.webmanifest")),
    WebFile::new("icon-192.png", "image/png", include_bytes!("../../../web/dist/icon-192.png")),
    WebFile::new("icon-512.png", "image/png", include_bytes!("../../../web/dist/icon-512.png")),
    WebFile::new("admin/index.html", "text/html; charset=utf-8", include_bytes!("../../../web/dist-admin/index.html")),
    WebFile::new("admin/app.js", JAVASCRIPT, include_bytes!("../../../web/dist-admin/app.js")),
    WebFile::new("admin/app.css", "text/css; charset=utf-8", include_bytes!("../../../web/dist-admin/app.css")),
    WebFile::new("admin/icon.svg", "image/svg+xml", include_bytes!("../../../web/dist-admin/icon.svg")),
];
