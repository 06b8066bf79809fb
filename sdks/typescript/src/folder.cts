// A CommonJS file, because both builds of the package can load one, whereas only one of them has `import.meta`.
export = (): string => __dirname;
