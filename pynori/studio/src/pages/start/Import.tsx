// Imports files, one at a time, each after a preview.

import { useEffect, useState } from "preact/hooks";
import { size } from "../../format";
import { Heading } from "../../parts/basics";
import { FileDrop } from "../../parts/FileDrop";
import { droppedFiles } from "./creating";
import { DumpImport } from "./DumpImport";
import { chosenFiles, unfinishedFiles } from "./importDrafts";
import { TableImport } from "./TableImport";

const DUMP_NAME = /\.ravendb(dump|-(full|incremental)-backup)$/i;

/**
 * Shows the import of a dump or of a table. A dump with an unusual name is first previewed as a table, and the server's
 * error then reveals that it is a dump.
 */
function FileImport({ database, file }: { database: string; file: File }) {
  const [isDump, setDump] = useState(DUMP_NAME.test(file.name));
  return isDump ? (
    <DumpImport database={database} file={file} />
  ) : (
    <TableImport database={database} file={file} onDump={() => setDump(true)} />
  );
}

export function Import({ database }: { database: string }) {
  // `round` counts the choices of files, so that each new choice resets the preview.
  const [{ files, index, round }, setChosen] = useState(() => {
    const dropped = droppedFiles.peek();
    return { files: dropped.length ? dropped : unfinishedFiles(database), index: 0, round: 0 };
  });
  useEffect(() => {
    droppedFiles.value = [];
    chosenFiles.set(database, files);
  }, [files]);
  const file = files[index];
  return (
    <>
      <Heading title="Import" note={file && `${file.name}, ${size(file.size)}`} />
      <FileDrop
        many
        isSmall={Boolean(file)}
        onFiles={(taken) => setChosen({ files: taken, index: 0, round: round + 1 })}
      >
        {file ? "Drop or choose another file" : "Drop or choose a file: CSV, JSON, Excel, Parquet or a RavenDB dump"}
      </FileDrop>
      {files.length > 1 && (
        <div class="bar" role="group" aria-label="Files">
          {files.map((file, place) => (
            <button
              type="button"
              aria-pressed={place === index}
              onClick={() => setChosen({ files, index: place, round })}
            >
              {file.name}
            </button>
          ))}
        </div>
      )}
      {file ? (
        <FileImport key={`${round} ${index}`} database={database} file={file} />
      ) : (
        <p class="quiet">You see the columns, their types and the first rows before anything is stored.</p>
      )}
    </>
  );
}
