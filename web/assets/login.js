// @ts-check
// Optional for the login page: shows why the user was logged out, and returns to the requested page.
const form = document.forms[0], asked = new URLSearchParams(location.search);
if (asked.has("login")) { // served at /queue or /queue/; relative URLs need the slash
  asked.delete("login");
  history.replaceState(null, "", location.pathname.replace(/\/?$/, "/login") + (asked.size ? "?" + asked : "") + location.hash);
}
form.action = "login" + location.hash;
for (const why of asked.keys()) document.getElementById("login-" + (why === "refused" ? "error" : why))?.removeAttribute("hidden");
document.getElementById("token")?.focus();
