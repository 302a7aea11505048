import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

const parsesHtml = /^(innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML)$/;

export default defineConfig({ ignores: ["dist", "dist-admin", "test-results"] }, js.configs.recommended, {
  files: ["**/*.{ts,tsx}"],
  extends: typescript.configs.recommendedTypeChecked,
  languageOptions: { parserOptions: { projectService: true } },
  rules: {
    "no-restricted-syntax": [
      "error",
      {
        selector: `:matches(Identifier, JSXIdentifier)[name=${parsesHtml}]`,
        message: "Users' text must stay text: build elements instead of parsing HTML.",
      },
    ],
  },
});
