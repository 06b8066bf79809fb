/** The statement that installs or upgrades the schema. pack.mjs writes this module from sdks/go/rdq.sql. */
export const script: string;
