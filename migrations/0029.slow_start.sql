-- The bulk redrives that start slowly.
select;
