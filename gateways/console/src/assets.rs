//! The files of `web/`, embedded in the binary.

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! assets {
    ($($kind:expr => $($path:literal),+;)+) => {
        &[$($(($path, $kind, include_str!(concat!("../web", $path)))),+),+]
    };
}

const ASSETS: &[(&str, &str, &str)] = assets! {
    HTML => "/index.html";
    "image/svg+xml" => "/logo.svg";
    "text/css; charset=utf-8" => "/base.css", "/layout.css", "/objects.css", "/widgets.css";
    SCRIPT => "/actions.js", "/api.js", "/chart.js", "/dialog.js", "/dom.js", "/format.js", "/login.js", "/main.js",
        "/route.js", "/shell.js", "/sso.js", "/store.js", "/table.js", "/widgets.js";
    SCRIPT => "/objects/deletion.js", "/objects/links.js", "/objects/listing.js", "/objects/names.js", "/objects/page.js", "/objects/s3.js",
        "/objects/transfer.js", "/objects/uploads.js";
    SCRIPT => "/views/activity.js", "/views/devices.js", "/views/health.js", "/views/overview.js", "/views/space.js",
        "/views/volume.js", "/views/volumes.js";
};

/// The media type and the contents.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let path = if path == "/" { "/index.html" } else { path };
    ASSETS.iter().find(|(known, ..)| *known == path).map(|(_, kind, text)| (*kind, *text))
}
