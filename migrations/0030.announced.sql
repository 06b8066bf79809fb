-- What each queue has announced.
select;
