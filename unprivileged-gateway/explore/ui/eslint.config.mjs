import parser from '@babel/eslint-parser';
import js from '@eslint/js';
import globals from 'globals';

export default [
  { ignores: ['dist'] },
  js.configs.recommended,
  // Tests pass functions to the browser, so they see both sets of globals.
  {
    languageOptions: { globals: { ...globals.browser, ...globals.node } },
    rules: { eqeqeq: ['error', 'smart'], 'prefer-const': 'error' },
  },
  {
    files: ['**/*.ts'],
    // typescript-eslint needs the compiler's JavaScript API, which TypeScript 7 does not have.
    languageOptions: {
      parser,
      parserOptions: { requireConfigFile: false, babelOptions: { plugins: ['@babel/plugin-syntax-typescript'] } },
    },
    // tsc checks these, and knows the types.
    rules: { 'no-undef': 'off', 'no-unused-vars': 'off' },
  },
];
