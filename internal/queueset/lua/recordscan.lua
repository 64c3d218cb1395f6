local history = word()
mark(history, number())
return 0
