// @ts-check
// Gives the manual and the login page the dashboard's theme. It is not a module, so that it runs before the first paint.
try {
  document.documentElement.dataset.theme = JSON.parse(localStorage.getItem("workmanager.theme") ?? '"auto"');
} catch {
  // The storage is off or damaged, so the system's theme applies.
}
