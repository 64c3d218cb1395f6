if refused then return refusal(refused) end
return {matched, onward, bounds, freed, listed}
