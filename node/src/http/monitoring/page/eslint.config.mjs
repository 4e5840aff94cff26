import { createRequire } from "node:module";

// `npx` installs the rules beside eslint, not beside this file.
const { configs } = createRequire(process.argv[1])("@eslint/js");

// TypeScript finds undefined names, and knows those of browsers.
export default [configs.recommended, { rules: { "no-undef": "off" } }];
