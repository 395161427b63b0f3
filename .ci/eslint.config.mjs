// The rules for the JavaScript client and the typed modules of the dashboard; scripts/check applies them.
import { createRequire } from "node:module";

const require = createRequire(`${process.env.WORKMANAGER_E2E_NPM}/`);

export default [
  require("@eslint/js").configs.recommended,
  {
    languageOptions: { ecmaVersion: 2026 }, // Node.js 26
    rules: {
      "no-undef": "off", // tsc checks names, and knows the globals
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",
      eqeqeq: "error",
    },
  },
  { files: ["**/web/assets/*.js"], languageOptions: { ecmaVersion: 2022 } }, // browsers
];
