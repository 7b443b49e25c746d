import{i as a,j as b,k as c,l as d}from"./chunk-TRNKHGMA.js";import"./chunk-5HVG5JBH.js";import"./chunk-WOT6VMZA.js";export{c as Names,b as NotEnforced,d as default,a as roleHref};
