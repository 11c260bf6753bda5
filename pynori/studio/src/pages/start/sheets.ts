// Lists the sheets of a workbook.
import { useEffect, useState } from "preact/hooks";
import { ask, databasePath } from "../../server";

export interface Sheet {
  Name: string;
  IsVisible: boolean;
  HasValues: boolean;
}

async function fetchSheets(database: string, file: File, abort: AbortSignal): Promise<Sheet[]> {
  const isZip = (await file.slice(0, 4).text()) === "PK\x03\x04";
  if (!isZip) return [];
  const path = databasePath(database, "import", { name: file.name, "list-sheets": true });
  // A workbook that cannot be read has no sheets, and its preview says why.
  return (await ask<{ Sheets: Sheet[] }>({ path, body: file }, abort)).value?.Sheets ?? [];
}

/** Returns the sheets of a file, which are none unless it is a workbook, or undefined until they are known. */
export function useSheets(database: string, file: File): Sheet[] | undefined {
  const [sheets, setSheets] = useState<Sheet[]>();
  useEffect(() => {
    const controller = new AbortController();
    fetchSheets(database, file, controller.signal).then(setSheets);
    return () => controller.abort();
  }, []);
  return sheets;
}

export const isWorthImporting = (sheet: Sheet) => sheet.IsVisible && sheet.HasValues;

export function sheetLabel({ Name, IsVisible, HasValues }: Sheet): string {
  if (!HasValues) return `${Name} (empty)`;
  return IsVisible ? Name : `${Name} (hidden)`;
}
