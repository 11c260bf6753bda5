// Vite's build settings. File names have no content hash, because the server gives each file an ETag.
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
