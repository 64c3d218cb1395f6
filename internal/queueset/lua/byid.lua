-- Visits the jobs with the ids in the remaining arguments. It goes on after the number of those that it has examined.
for i = used + 1, #ARGV do
	if isFull() or not visit(describeID(ARGV[i]), '') then break end
end
onward = whole(examined)
