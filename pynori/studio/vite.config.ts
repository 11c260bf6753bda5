// The server gives each file an ETag, so the built files keep their names.
export default {
  base: "./",
  build: {
    license: { fileName: "licenses.txt" },
    modulePreload: false,
    rolldownOptions: { output: { entryFileNames: "studio.js", assetFileNames: "studio[extname]" } },
  },
};
