import{i as a,j as b,k as c,l as d}from"./chunk-32YWNEBG.js";import"./chunk-YHC724ON.js";import"./chunk-WOT6VMZA.js";export{c as Names,b as NotEnforced,d as default,a as roleHref};
