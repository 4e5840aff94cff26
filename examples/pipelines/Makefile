SHELL := tenure
.SHELLFLAGS := run -n --export-all -- sh -c
.DELETE_ON_ERROR:

report: 3.found 7.found
	wc -l $^ > $@
%.found: numbers
	grep $* $< > $@
numbers:
	seq $${LAST:-100} > $@
