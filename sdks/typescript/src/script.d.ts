/** The statement that installs or upgrades the schema. pack.mjs writes this module from rdq.sql. */
export const script: string;
