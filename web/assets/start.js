// Behind a proxy the page may be served at /queue. Relative URLs need /queue/, so add the slash first.
const path = location.pathname.replace(/\/?$/, "/");
history.replaceState(null, "", path + location.search + location.hash);
import(path + "assets/app.js");
