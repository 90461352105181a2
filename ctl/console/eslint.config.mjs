import typescript from "typescript-eslint";

export default [{ ignores: ["test-results"] }, ...typescript.configs.strict];
