// The server gives each file an ETag, so the built files keep their names.
export default {
  base: "./",
  build: {
    license: { fileName: "licenses.txt" },
    modulePreload: { polyfill: false },
    cssCodeSplit: false,
    rolldownOptions: {
      output: { entryFileNames: "studio.js", chunkFileNames: "[name].js", assetFileNames: "studio[extname]" },
    },
  },
};
